# Each case is a policy for ConfigMaps with the label `case: NAME`, its binding, and the data with which one is created.
# `expected` is a part of the answer, which is the same in Kubernetes and in the control plane.
- name: passes
  policy: {validations: [{expression: "object.data.size == 'small'"}]}
  expected: "201"
- name: expression
  policy: {validations: [{expression: "object.data.size == 'large'"}]}
  expected: "failed expression: object.data.size == 'large'"
- name: message
  policy: {validations: [{expression: "true"}, {expression: "false", message: no way, reason: Forbidden}, {expression: "false"}]}
  expected: "403"
- name: message-expression
  policy: {validations: [{expression: "false", message: static, messageExpression: "object.metadata.name + ' is ' + object.data.size"}]}
  expected: probe is small
- name: failing-message-expression
  policy: {validations: [{expression: "false", message: static, messageExpression: "string(object.data.absent)"}]}
  expected: static
- name: error
  policy: {validations: [{expression: "object.data.absent == 'x'"}]}
  expected: "no such key: absent"
- name: ignored-error
  policy: {failurePolicy: Ignore, validations: [{expression: "object.data.absent == 'x'"}]}
  expected: "201"
- name: warning
  policy: {validations: [{expression: "false", message: first}, {expression: "false", message: second}]}
  binding: {validationActions: [Warn, Audit]}
  expected: second
- name: audit
  policy: {validations: [{expression: "false"}]}
  binding: {validationActions: [Audit]}
  expected: "201"
- name: false-condition
  policy:
    matchConditions: [{name: a, expression: "object.data.absent == 'x'"}, {name: b, expression: "false"}]
    validations: [{expression: "false"}]
  expected: "201"
- name: true-condition
  policy: {matchConditions: [{name: a, expression: "request.operation == 'CREATE' && oldObject == null"}], validations: [{expression: "false"}]}
  expected: "422"
- name: lazy-variables
  policy:
    variables:
      - {name: unused, expression: object.data.absent}
      - {name: size, expression: object.data.size}
      - {name: loud, expression: "string(variables.size).upperAscii()"}
    validations: [{expression: "false", messageExpression: "'is ' + variables.loud"}]
  expected: is SMALL
- name: request
  policy:
    validations:
      - expression: "false"
        messageExpression: >-
          [request.kind.kind, request.resource.resource, request.name, request.namespace, string(request.dryRun),
          namespaceObject.metadata.labels['kubernetes.io/metadata.name']].join(' ')
  expected: ConfigMap configmaps probe $NS true $NS
- name: libraries
  policy:
    validations:
      - expression: >-
          !(quantity('1Gi').isGreaterThan(quantity('500Mi')) && url('https://a.example/b').getHost() == 'a.example'
          && object.?data.?absent.orValue('x') == 'x' && 'a/b'.split('/').exists(part, part.matches('^b$'))
          && sets.contains([1, 2], [1]) && cidr('10.0.0.0/8').containsIP('10.1.1.1'))
        message: all hold
  expected: all hold
- name: text
  policy:
    validations:
      - expression: "false"
        messageExpression: >-
          ['abc'.split(''), 'abc'.split('', 2), ''.split(''), 'a,b'.split(',', 0), 'a,b,'.split(',', -1), 'a,b,c'.split(',', 2)].map(parts, parts.join('+')).join(' ')
          + ' ' + [string(true), string(1), string(ip('10.0.0.1')), string(duration('60s') > duration('1s'))].join(' ')
  expected: a+b+c a+bc   a+b+ a+b,c true 1 10.0.0.1 true
- name: authorizer
  policy:
    validations: [{expression: "!authorizer.group('').resource('secrets').namespace(request.namespace).check('get').allowed()", message: may read}]
  expected: may read
- name: parameter
  policy:
    paramKind: {apiVersion: v1, kind: ConfigMap}
    validations: [{expression: "object.data.size == params.data.size", messageExpression: "'not ' + params.data.size"}]
  binding: {paramRef: {name: limits, parameterNotFoundAction: Deny}}
  expected: not large
- name: selected-parameters
  policy:
    paramKind: {apiVersion: v1, kind: ConfigMap}
    validations: [{expression: "false", messageExpression: "'by ' + params.metadata.name"}]
  binding: {validationActions: [Warn], paramRef: {namespace: $NS, selector: {matchLabels: {role: limits}}, parameterNotFoundAction: Deny}}
  expected: by limits
- name: missing-parameter
  policy: {paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "true"}]}
  binding: {paramRef: {name: absent, parameterNotFoundAction: Deny}}
  expected: no params found
- name: allowed-missing-parameter
  policy: {paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "false"}]}
  binding: {paramRef: {name: absent, parameterNotFoundAction: Allow}}
  expected: "201"
- name: no-parameter-reference
  policy: {paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "params != null", message: none}]}
  expected: none
- name: other-operation
  policy:
    matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE, DELETE], resources: [configmaps]}]}
    validations: [{expression: "false"}]
  expected: "201"
- name: excluded-name
  policy:
    matchConstraints:
      resourceRules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*"], scope: Namespaced}]
      excludeResourceRules: [{apiGroups: [""], apiVersions: [v1], operations: ["*"], resources: [configmaps], resourceNames: [probe]}]
    validations: [{expression: "false"}]
  expected: "201"
- name: all-resources
  policy:
    matchConstraints: {resourceRules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*/*"]}]}
    validations: [{expression: "false"}]
  expected: "422"
- name: costly
  policy:
    validations: [{expression: "object.data.long.split('').all(a, object.data.long.split('').all(b, object.data.long.split('').all(c, a == c)))"}]
  expected: cost limit exceeded
