//! The subresources that need a kubelet or a running pod: log, exec, attach, portforward and proxy. No pods run in the control
//! plane, so each responds as kube-apiserver does when it cannot reach the target.

use evenkeel_api::{
    kind::{ConnectSubresource, Parameters, Subresource, SubresourceKind},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::Value;

use crate::json::{items, text};

/// Returns the connect and log subresources of Pod.
pub(super) fn subresources() -> [Subresource; 5] {
    let part = |name, part| Subresource {
        name,
        kind: SubresourceKind::Elsewhere(part),
    };
    [
        part("attach", &ATTACH),
        part("exec", &EXEC),
        part("log", &LOG),
        part("portforward", &PORTS),
        part("proxy", &PROXY),
    ]
}

/// Returns the `proxy` subresource of Node.
pub(crate) fn node_proxy() -> Subresource {
    Subresource {
        name: "proxy",
        kind: SubresourceKind::Elsewhere(&NODE),
    }
}

/// Returns the `proxy` subresource of Service.
pub(crate) fn service_proxy() -> Subresource {
    Subresource {
        name: "proxy",
        kind: SubresourceKind::Elsewhere(&SERVICE),
    }
}

const PROXIED: &[&str] = &["create", "delete", "get", "patch", "update"];

static NODE: ConnectSubresource = ConnectSubresource {
    options: "NodeProxyOptions",
    verbs: PROXIED,
    check: |_, _| Ok(()),
    refuse: |node, _| {
        if items(node, "/status/addresses").is_empty() {
            let why = "no preferred addresses found; known addresses: []";
            return Err(StatusError::bare_internal(why));
        }
        Err(unreachable("the control plane does not proxy to nodes"))
    },
};

static SERVICE: ConnectSubresource = ConnectSubresource {
    options: "ServiceProxyOptions",
    verbs: PROXIED,
    check: |_, _| Ok(()),
    refuse: |service, _| {
        Err(unavailable(format!(
            "no endpoints available for service \"{}\"",
            text(service, "/metadata/name")
        )))
    },
};

fn unreachable(why: &str) -> StatusError {
    unavailable(format!("error trying to reach service: {why}"))
}

fn unavailable(why: String) -> StatusError {
    StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why)
}

const STREAMED: &[&str] = &["create", "get"];

static ATTACH: ConnectSubresource = ConnectSubresource {
    options: "PodAttachOptions",
    verbs: STREAMED,
    check: |_, _| Ok(()),
    refuse: stream,
};

static EXEC: ConnectSubresource = ConnectSubresource {
    options: "PodExecOptions",
    verbs: STREAMED,
    check: |_, _| Ok(()),
    refuse: stream,
};

static LOG: ConnectSubresource = ConnectSubresource {
    options: "Pod",
    verbs: &["get"],
    check: log_options,
    refuse: |pod, parameters| {
        container(pod, parameters)?;
        match text(pod, "/spec/nodeName") {
            "" => Ok(()),
            node => Err(unknown_node(node)),
        }
    },
};

static PORTS: ConnectSubresource = ConnectSubresource {
    options: "PodPortForwardOptions",
    verbs: STREAMED,
    check: |_, _| Ok(()),
    refuse: |pod, _| connect_to_node(pod),
};

static PROXY: ConnectSubresource = ConnectSubresource {
    options: "PodProxyOptions",
    verbs: PROXIED,
    check: |_, _| Ok(()),
    refuse: |pod, _| {
        if text(pod, "/status/podIP").is_empty() {
            return Err(StatusError::bad_request("address not allowed"));
        }
        Err(unreachable("pods do not run in the control plane"))
    },
};

fn stream(pod: &Value, parameters: Parameters<'_>) -> Result<(), StatusError> {
    container(pod, parameters)?;
    connect_to_node(pod)
}

/// Returns the error for connecting to the pod's node, which is either unassigned or unknown.
fn connect_to_node(pod: &Value) -> Result<(), StatusError> {
    match text(pod, "/spec/nodeName") {
        "" => Err(StatusError::bad_request(format!(
            "pod {} does not have a host assigned",
            text(pod, "/metadata/name")
        ))),
        node => Err(unknown_node(node)),
    }
}

/// Returns NotFound for a node. kube-apiserver names the resource `pods` in this error.
fn unknown_node(node: &str) -> StatusError {
    StatusError::not_found("", "pods", node)
}

/// Checks that the requested container exists or, if none is named, that the pod has exactly one.
fn container(pod: &Value, parameters: Parameters<'_>) -> Result<(), StatusError> {
    let pod_name = text(pod, "/metadata/name");
    let names = |list: &str| {
        let containers = items(pod, &format!("/spec/{list}")).iter();
        containers
            .map(|container| text(container, "/name"))
            .collect::<Vec<_>>()
    };
    let (containers, init_containers) = (names("containers"), names("initContainers"));
    let requested = parameters("container").unwrap_or_default();
    if !requested.is_empty() {
        let mut known = containers.iter().chain(&init_containers).copied();
        if known.any(|name| name == requested)
            || names("ephemeralContainers").contains(&&*requested)
        {
            return Ok(());
        }
        return Err(StatusError::bad_request(format!(
            "container {requested} is not valid for pod {pod_name}"
        )));
    }
    if containers.len() == 1 {
        return Ok(());
    }
    let mut why = format!(
        "a container name must be specified for pod {pod_name}, choose one of: [{}]",
        containers.join(" ")
    );
    if !init_containers.is_empty() {
        why = format!(
            "{why} or one of the init containers: [{}]",
            init_containers.join(" ")
        );
    }
    Err(StatusError::bad_request(why))
}

fn log_options(name: &str, parameters: Parameters<'_>) -> Result<(), StatusError> {
    let mut errors = Vec::new();
    for (field, least) in [("tailLines", 0), ("limitBytes", 1), ("sinceSeconds", 1)] {
        let Some(value) = parameters(field).filter(|value| !value.is_empty()) else {
            continue;
        };
        let Ok(number) = value.parse::<i64>() else {
            return Err(StatusError::bad_request(format!(
                "invalid {field} {}: must be an integer",
                Value::from(value)
            )));
        };
        if number < least {
            let why = if least == 0 {
                "must be greater than or equal to 0"
            } else {
                "must be greater than 0"
            };
            errors.push(FieldError::invalid(field, &number.into(), why));
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(StatusError::invalid("", "PodLogOptions", name, &errors))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn connect_subresources_return_kube_apiserver_errors() {
        let waiting = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
        let running = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "containers": [{"name": "c"}, {"name": "d"}]}});
        let table: [(&ConnectSubresource, &Value, &str, &str); 7] = [
            (&LOG, &waiting, "", ""),
            (&LOG, &waiting, "x", "container x is not valid for pod p"),
            (&LOG, &running, "c", "pods \"n\" not found"),
            (
                &EXEC,
                &running,
                "",
                "a container name must be specified for pod p, choose one of: [c d]",
            ),
            (&EXEC, &waiting, "", "pod p does not have a host assigned"),
            (&PORTS, &waiting, "", "pod p does not have a host assigned"),
            (&PROXY, &waiting, "", "address not allowed"),
        ];
        for (part, pod, container, want) in table {
            let parameter = |name: &str| (name == "container").then(|| container.to_owned());
            let got = (part.refuse)(pod, &parameter);
            let got = got.err().map(|failure| failure.message);
            assert_eq!(got.unwrap_or_default(), want, "{}", part.options);
        }
    }

    #[test]
    fn options_of_a_log_are_numbers() {
        for (value, want) in [
            ("5", ""),
            (
                "-1",
                "PodLogOptions \"p\" is invalid: tailLines: Invalid value: -1: must be greater than or equal to 0",
            ),
            ("x", "invalid tailLines \"x\": must be an integer"),
        ] {
            let parameter = |name: &str| (name == "tailLines").then(|| value.to_owned());
            let got = (LOG.check)("p", &parameter);
            let got = got.err().map(|failure| failure.message);
            assert_eq!(got.unwrap_or_default(), want);
        }
    }
}
