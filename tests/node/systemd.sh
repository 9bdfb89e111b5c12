#!/usr/bin/env bash
# Runs in the guest: installs the unit, backs it up and restores it, with the commands of the manual.
set -euo pipefail
manual=/usr/local/share/doc/evenkeel/docs/operations
tar -xf evenkeel-[0-9]*.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir

# commands PAGE HEADING: prints the first block of shell commands below a heading.
commands() {
    sed -n "/^## $2/,/^\`\`\`\$/p" "$manual/$1" | sed -e '1,/^```sh$/d' -e '$d'
}

# The guest has no kubectl, and no name but its own.
commands install.md 'Running with systemd' | sed -e '/^kubectl /d' -e 's/fleet.example.com/guest/' >install
# shellcheck source=/dev/null
source ./install
before=$(evenkeel-control-plane token create --cluster-name before 2>/dev/null | grep -oP -- '--token[ =]\K[a-z0-9]+')

commands backup-and-restore.md 'Backing up the embedded store' | env -u EVENKEEL_KUBECONFIG bash -e
after=$(evenkeel-control-plane token create --cluster-name after 2>/dev/null | grep -oP -- '--token[ =]\K[a-z0-9]+')
commands backup-and-restore.md 'Restoring the embedded store' | env -u EVENKEEL_KUBECONFIG bash -e
tokens=$(evenkeel-control-plane token list)
[[ $tokens == *"$before"* && $tokens != *"$after"* ]] || { echo "The restored tokens are wrong: $tokens"; exit 1; }

# A CA that root has copied back is not reported as lost, and systemd knows that the start has failed.
systemctl stop evenkeel-control-plane
chown -R root: /var/lib/evenkeel/pki
if systemctl start evenkeel-control-plane 2>/dev/null; then exit 1; fi
systemctl disable --now evenkeel-control-plane
journalctl --sync
journalctl -u evenkeel-control-plane | grep 'pki/ca.crt: Permission denied' >/dev/null
