//! Asks a Prometheus-compatible API for one number.

use std::time::Duration;

use evenkeel_shared::gates::checks::MemberService;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use kube::client::Body;
use serde_json::Value;

use crate::{client::error_chain, watcher::escape};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// Returns the path below which a member's API server passes requests on to a Service.
pub(crate) fn path_of(service: &MemberService) -> String {
    let scheme = if service.scheme == "https" {
        "https"
    } else {
        "http"
    };
    format!(
        "/api/v1/namespaces/{}/services/{scheme}:{}:{}/proxy{}",
        escape(&service.namespace),
        escape(&service.name),
        service.port,
        service.path.trim_end_matches('/')
    )
}

/// Returns the value of an instant query as the API below `path` has written it, or why there is none.
pub async fn query(client: &kube::Client, path: &str, query: &str) -> Result<String, String> {
    let request = Request::get(format!("{path}/api/v1/query?query={}", escape(query)));
    let request = request
        .body(Body::empty())
        .map_err(|error| error.to_string())?;
    let exchange = async {
        let unreachable = |error: &(dyn std::error::Error + 'static)| {
            format!("the provider is unreachable: {}", error_chain(error))
        };
        let response = client
            .send(request)
            .await
            .map_err(|error| unreachable(&error))?;
        let code = response.status();
        match Limited::new(response.into_body(), MAX_ANSWER_BYTES)
            .collect()
            .await
        {
            Ok(body) => read_value(code, &body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(format!(
                "the answer has more than {MAX_ANSWER_BYTES} bytes; aggregate its series"
            )),
            Err(error) => Err(unreachable(error.as_ref())),
        }
    };
    (tokio::time::timeout(TIMEOUT, exchange).await).unwrap_or_else(|_| {
        Err(format!(
            "the provider has not answered within {} s",
            TIMEOUT.as_secs()
        ))
    })
}

fn read_value(code: StatusCode, body: &[u8]) -> Result<String, String> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if !code.is_success() || answer["status"] != "success" {
        // The second is the Status of a member's API server. Any other text may repeat the credentials.
        let why = answer["error"].as_str().or(answer["message"].as_str());
        return Err(match why {
            Some(why) => format!("the provider answers {code}: {why}"),
            None => format!("the provider answers {code}, and not like Prometheus"),
        });
    }
    let result = &answer["data"]["result"];
    let sample = match (
        answer["data"]["resultType"].as_str(),
        result.as_array().map(Vec::as_slice),
    ) {
        (Some("scalar"), _) => result,
        (Some("vector"), Some([only])) => &only["value"],
        (Some("vector"), Some([]) | None) => return Err("the query matches no series".to_owned()),
        (Some("vector"), Some(all)) => {
            return Err(format!(
                "the query gives {} series; aggregate them, as with sum or max",
                all.len()
            ));
        }
        _ => &Value::Null,
    };
    let value = sample[1]
        .as_str()
        .filter(|text| text.parse::<f64>().is_ok());
    value
        .map(str::to_owned)
        .ok_or_else(|| "the query gives no single number".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_number_is_a_value() {
        let data = |kind: &str, result: &str| {
            format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#)
        };
        for (code, body, expected) in [
            (200, data("scalar", r#"[1,"+Inf"]"#), Ok("+Inf")),
            (200, data("vector", r#"[{"value":[1,"0.5"]}]"#), Ok("0.5")),
            (200, data("vector", "[]"), Err("no series")),
            (200, data("vector", "[{},{}]"), Err("2 series")),
            (
                200,
                data("matrix", r#"[{"values":[[1,"1"]]}]"#),
                Err("no single number"),
            ),
            (
                400,
                r#"{"status":"error","error":"parse error"}"#.to_owned(),
                Err("400 Bad Request: parse error"),
            ),
            (200, "<html>".to_owned(), Err("not like Prometheus")),
        ] {
            match (
                read_value(StatusCode::from_u16(code).unwrap(), body.as_bytes()),
                expected,
            ) {
                (Err(why), Err(part)) => assert!(why.contains(part), "{why}"),
                (value, expected) => assert_eq!(value.as_deref().ok(), Some(expected.unwrap())),
            }
        }
    }
}
