image: app:1
replicas: 2
setting: 0
# Whether the release has a StatefulSet and a claim.
database: false
# The image of a Job that runs before each install and upgrade, if there is one.
hook: ""
