//! Encodes metrics in the format that a scraper asks for.

use prometheus_client::{
    encoding::{prometheus_text, text},
    registry::Registry,
};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the weight that an `Accept` header gives to a media type that it names.
fn weight(accept: &str, media_type: &str) -> f32 {
    let weights = accept.split(',').filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_named = parts.next()?.eq_ignore_ascii_case(media_type);
        is_named.then(|| {
            parts
                .find_map(|part| part.strip_prefix("q=")?.parse().ok())
                .unwrap_or(1.0)
        })
    });
    weights.fold(0.0, f32::max)
}

/// Returns the content type and the text: OpenMetrics if `accept` prefers it, and otherwise Prometheus' text format.
pub fn encode(
    registry: &Registry,
    accept: &str,
) -> Result<(&'static str, String), std::fmt::Error> {
    let (mut body, wanted) = (
        String::new(),
        weight(accept, "application/openmetrics-text"),
    );
    if wanted > 0.0 && wanted >= weight(accept, "text/plain") {
        text::encode(&mut body, registry).map(|()| (OPEN_METRICS, body))
    } else {
        prometheus_text::encode(&mut body, registry).map(|()| (prometheus_text::CONTENT_TYPE, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_follows_accept() {
        let table = [
            ("", false),
            ("*/*", false),
            (
                "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
                true,
            ),
            ("text/plain, application/openmetrics-text; q=0.5", false),
            ("application/openmetrics-text;q=0", false),
        ];
        for (accept, is_open_metrics) in table {
            let (content_type, body) = encode(&Registry::default(), accept).unwrap();
            assert_eq!(
                (content_type == OPEN_METRICS, body.ends_with("# EOF\n")),
                (is_open_metrics, is_open_metrics),
                "{accept}"
            );
        }
    }
}
