//! Asks a Prometheus-compatible API for one number.

use std::time::Duration;

use evenkeel_shared::gates::checks::{MemberService, Sample};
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

/// Returns the path and the parameters of an instant query to the API below `base`.
pub fn instant_query(base: &str, query: &str) -> String {
    format!("{base}/api/v1/query?query={}", escape(query))
}

/// Returns the answer of the API below `base` to an instant query, or why there is none.
pub async fn query(client: &kube::Client, base: &str, query: &str) -> Result<Sample, String> {
    let path = instant_query(base, query);
    // Without this parameter VictoriaMetrics answers as of 30 s ago, and labels that with the present time. Prometheus ignores it,
    // and Google's API refuses what it does not know.
    let (code, body) = get(client, &format!("{path}&nocache=1"), &[]).await?;
    if code == StatusCode::BAD_REQUEST {
        return send(client, &path, &[]).await;
    }
    read_sample(code, &body)
}

/// Sends an [`instant_query`] exactly as it is, because the `headers` may have signed it.
pub async fn send(
    client: &kube::Client,
    path: &str,
    headers: &[(String, String)],
) -> Result<Sample, String> {
    let (code, body) = get(client, path, headers).await?;
    read_sample(code, &body)
}

async fn get(
    client: &kube::Client,
    path: &str,
    headers: &[(String, String)],
) -> Result<(StatusCode, Vec<u8>), String> {
    let mut request = Request::get(path);
    for (name, value) in headers {
        request = request.header(name, value);
    }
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
            Ok(body) => Ok((code, body.to_bytes().into())),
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

/// Returns why a successful answer may lack series.
fn incompleteness(answer: &Value) -> Option<&str> {
    if answer["isPartial"] == true {
        return Some("some of its stores have not answered");
    }
    // Some releases of Prometheus list their hints on the style of a query among the warnings.
    let mut warnings = answer["warnings"]
        .as_array()?
        .iter()
        .filter_map(Value::as_str);
    warnings.find(|warning| !warning.starts_with("PromQL info:"))
}

fn read_sample(code: StatusCode, body: &[u8]) -> Result<Sample, String> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if !code.is_success() || answer["status"] != "success" {
        // The second is the Status of a member's API server. Any other text may repeat the credentials.
        let why = answer["error"].as_str().or(answer["message"].as_str());
        return Err(match why {
            Some(why) => format!("the provider answers {code}: {why}"),
            None => format!("the provider answers {code}, and not like Prometheus"),
        });
    }
    if let Some(why) = incompleteness(&answer) {
        return Err(format!("the provider's answer is incomplete: {why}"));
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
    let value = value.ok_or("the query gives no single number")?;
    // Zero stands for no time.
    let time = sample[0]
        .as_f64()
        .and_then(|seconds| jiff::SignedDuration::try_from_secs_f64(seconds).ok());
    Ok(Sample {
        value: value.to_owned(),
        time: time
            .map(|time| time.as_secs())
            .filter(|seconds| *seconds > 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_number_is_a_value() {
        let data = |kind: &str, result: &str| {
            format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#)
        };
        let with =
            |field: &str| data("scalar", r#"[1,"0"]"#).replacen('{', &format!("{{{field},"), 1);
        for (code, body, expected) in [
            (200, data("scalar", r#"[1,"+Inf"]"#), Ok("+Inf")),
            (200, data("vector", r#"[{"value":[1,"0.5"]}]"#), Ok("0.5")),
            (200, data("vector", "[]"), Err("no series")),
            (
                200,
                with(r#""warnings":["no answer from a store"]"#),
                Err("incomplete: no answer from a store"),
            ),
            (200, with(r#""isPartial":true"#), Err("incomplete")),
            (
                200,
                with(r#""warnings":["PromQL info: metric might not be a counter"]"#),
                Ok("0"),
            ),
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
                read_sample(StatusCode::from_u16(code).unwrap(), body.as_bytes())
                    .map(|sample| sample.value),
                expected,
            ) {
                (Err(why), Err(part)) => assert!(why.contains(part), "{why}"),
                (value, expected) => assert_eq!(value.as_deref().ok(), Some(expected.unwrap())),
            }
        }
    }
}
