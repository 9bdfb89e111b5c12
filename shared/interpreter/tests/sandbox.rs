//! What scripts can do, and what stops them.

use evenkeel_interpreter::{
    Interpreter,
    script::{Operation, Script, validate},
};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::yaml;

pub fn script(operation: Operation, source: &str) -> Script {
    Script {
        operation,
        customization: "herd".into(),
        source: source.into(),
    }
}

pub fn now() -> Timestamp {
    "2026-02-03T04:05:06Z".parse().unwrap()
}

/// Runs the body of a function whose argument is `o`.
fn run(body: &str, argument: &Value) -> Result<Value, String> {
    let script = script(Operation::Retain, &format!("function Retain(o) {body} end"));
    script
        .call(&[argument], now())
        .map(|results| results.into_iter().next().unwrap_or_default())
        .map_err(|error| error.to_string())
}

#[test]
fn what_a_script_does_not_touch_comes_back_unchanged() {
    let object = json!({"affinity": {}, "args": [], "nested": [{"a": {}}, [[]]], "f:a.b": {".": {}}, "ratio": 0.5, "zero": 0,
        "large": 9_007_199_254_740_993_u64, "larger": u64::MAX, "negative": i64::MIN + 1, "text": "é\u{0}", "off": false});
    assert_eq!(run("return o", &object), Ok(object));
}

#[test]
fn scripts_have_karmadas_library() {
    let pod = yaml(
        "{spec: {serviceAccountName: robot, nodeSelector: {disk: ssd}, volumes: [{secret: {secretName: tls}}],
          containers: [{resources: {requests: {cpu: 250m}}}, {resources: {limits: {cpu: '1'}}}]}}",
    );
    for (expression, expected) in [
        ("kube.resourceAdd('1Gi', nil, '512Mi')", "1536Mi"),
        ("kube.getResourceQuantity('1500m')", "1.5"),
        (
            "kube.accuratePodRequirements(o)",
            "{resourceRequest: {cpu: 1250m}, nodeClaim: {nodeSelector: {disk: ssd}}}",
        ),
        ("kube.accuratePodRequirements({})", "null"),
        (
            "kube.getPodDependencies(o, 'shop')[1]",
            "{apiVersion: v1, kind: Secret, namespace: shop, name: tls}",
        ),
        ("kube.getPodDependencies(o, nil)[2].namespace", "default"),
        ("kube.getPodDependencies({}, 'shop')", "null"),
        ("os.date('!%Y-%m-%dT%H:%M:%SZ')", "'2026-02-03T04:05:06Z'"),
        ("os.time(os.date('*t')) == os.time()", "true"),
        (
            "os.time({year = 1970, month = 1, day = 32, hour = 0})",
            "2678400",
        ),
        ("{string.match('v1.34', '(%d+)%.(%d+)')}", "['1', '34']"),
        (
            "(function() local l = {} for k in pairs({b = 1, c = 1, a = 1, 7}) do table.insert(l, 1, k) end return l end)()",
            "[c, b, a, 1]",
        ),
        (
            "(function() local l = {3, 1, 2} table.sort(l) table.remove(l, 1) return l end)()",
            "[2, 3]",
        ),
        (
            "{xpcall(function() error('x', 0) end, function(e) return e .. '!' end)}",
            "[false, x!]",
        ),
        ("{a = {}, b = {c = {}}, d = 1}", "{b: {}, d: 1}"),
    ] {
        assert_eq!(
            run(
                &format!("local kube = require('kube') return {expression}"),
                &pod
            ),
            Ok(yaml(expected)),
            "{expression}"
        );
    }
}

#[test]
fn a_script_that_runs_away_or_reaches_out_is_stopped() {
    let long = "local s = 'a' for i = 1, 20 do s = s .. s end";
    for (body, expected) in [
        ("while true do end".to_owned(), "too many instructions"),
        ("unpack({}, 0, 2147483647)".to_owned(), "too many results"),
        (
            "unpack({}, -2147483648, 0/0)".to_owned(),
            "too many results",
        ),
        (
            format!(
                "{long} local t = {{}} for i = 1, 7000 do t[i] = s end require('kube').resourceAdd(unpack(t))"
            ),
            "is not a quantity",
        ),
        (
            "while true do pcall(function() while true do end end) end".into(),
            "too many instructions",
        ),
        (
            "xpcall(function() while true do end end, function() while true do end end)".into(),
            "too many instructions",
        ),
        (
            "local function f() return 1 + f() end return f()".into(),
            "stack overflow",
        ),
        (
            "local s = 'a' while true do s = s .. s end".into(),
            "too much memory",
        ),
        (
            format!("{long} local t = {{}} while true do t[#t + 1] = s .. #t end"),
            "too much memory",
        ),
        (
            format!("{long} while true do local _ = s:upper() end"),
            "too much CPU time",
        ),
        (
            format!("{long} return s:find('.-.-.-.-b')"),
            "too many instructions",
        ),
        (
            format!("{long} return s:find(s:sub(1, 50000) .. 'b', 1, true)"),
            "too many instructions",
        ),
        (
            "local p = 'a?' for i = 1, 12 do p = p .. p end return ('a'):find(p)".into(),
            "too complex",
        ),
        (
            "table.insert({}, -2147483647, 1)".into(),
            "too many instructions",
        ),
        (
            "table.insert({}, 2147483649, 1)".into(),
            "too many instructions",
        ),
        (
            "local t = {1} for i = 1, 60 do t = {t, t} end return t".into(),
            "too large",
        ),
        ("local t = {} t.self = t return t".into(), "contains itself"),
        ("return {1, a = 2}".into(), "neither a list"),
        ("return {[2] = 1}".into(), "neither a list"),
        ("return {a = 0 / 0}".into(), "not finite"),
        ("return {a = print}".into(), "has a function"),
        ("return io.open('x')".into(), "attempt to index global 'io'"),
        (
            "return os.getenv('HOME')".into(),
            "attempt to call field 'getenv'",
        ),
        ("return require('io')".into(), "there is no module io"),
        (
            "return loadstring('return 1')".into(),
            "loadstring is not available",
        ),
        (
            "return ('a'):rep(1e9)".into(),
            "string.rep is not available",
        ),
        (
            "return coroutine.wrap(print)".into(),
            "attempt to index global 'coroutine'",
        ),
        (
            "return require('kube').resourceAdd('much')".into(),
            "is not a quantity",
        ),
        (
            "\n\nreturn o.missing.field".into(),
            "script:3: attempt to index",
        ),
    ] {
        let error = run(&body, &json!({})).expect_err(&body);
        assert!(
            error.starts_with("Retain of ResourceInterpreterCustomization herd failed: ")
                && error.contains(expected),
            "{body}: {error}"
        );
    }
}

#[test]
fn the_limit_grows_with_the_arguments() {
    let items = vec![
        json!({"clusterName": "m", "status": {"replicas": 1, "conditions": [{"type": "Ready"}]}});
        10_000
    ];
    let body = "local n = 0 for _, item in pairs(o) do for _, c in pairs(item.status.conditions) do n = n + item.status.replicas end end return n";
    assert_eq!(run(body, &items.into()), Ok(json!(10_000)));
}

#[test]
fn no_call_sees_the_globals_of_another() {
    for _ in 0..2 {
        assert_eq!(
            run(
                "calls = (calls or 0) + 1 string.len = nil return calls",
                &json!({})
            ),
            Ok(json!(1))
        );
    }
}

#[test]
fn a_result_of_the_wrong_shape_is_an_error_and_does_not_fall_through() {
    use Operation::{GetDependencies, GetReplicas, InterpretHealth, ReviseReplica};
    let object = yaml(
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2}, status: {replicas: 2}}",
    );
    for (operation, body, expected) in [
        (
            GetReplicas,
            "return '2'",
            "a number of replicas, and returned a string",
        ),
        (
            GetReplicas,
            "return -1",
            "a number of replicas, and returned -1",
        ),
        (
            GetReplicas,
            "return 2, {resourceRequest = {cpu = 'much'}}",
            "the requirements of a replica",
        ),
        (
            ReviseReplica,
            "o.metadata.name = 'other' return o",
            "may not change metadata.name",
        ),
        (ReviseReplica, "", "the object, and returned nil"),
        (
            GetDependencies,
            "return {{kind = 'Secret'}}",
            "each dependency needs an apiVersion",
        ),
        (InterpretHealth, "return 1", "true or false"),
    ] {
        let source = format!("function {}(o) {body} end", operation.function());
        let interpreter = Interpreter::new(vec![script(operation, &source)], None, true, now());
        let errors = [
            interpreter.replicas(&object).err(),
            interpreter.revise_replicas(&mut object.clone(), 1).err(),
            interpreter.dependencies(&object).err(),
            interpreter.health(&object).err(),
        ];
        let errors: Vec<_> = errors.iter().flatten().map(ToString::to_string).collect();
        assert!(
            errors.len() == 1 && errors[0].contains(expected),
            "{body}: {errors:?}"
        );
    }
}

#[test]
fn validation_names_the_field_and_the_line() {
    for (source, expected) in [
        (
            "function Retain(a)\n return a +\nend".to_owned(),
            "script:3: unexpected symbol",
        ),
        (
            "function retain(a) return a end".into(),
            "must define the global function Retain",
        ),
        ("while true do end".into(), "too many instructions"),
        ("\u{1b}Lua".into(), "binary chunk"),
        ("-".repeat(40_000), "may not be more than 32768 bytes"),
    ] {
        let spec = json!({"target": {"apiVersion": "x.io/v1", "kind": "Herd"}, "customizations": {"retention": {"luaScript": source}}});
        let errors = validate(&serde_json::from_value(spec).unwrap());
        assert_eq!(errors[0].path, "spec.customizations.retention.luaScript");
        assert!(errors[0].message.contains(expected), "{errors:?}");
    }
}
