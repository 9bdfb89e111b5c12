//! `imageOverrider`: parses and edits image references of the form `registry/repository:tag@digest`.

use evenkeel_shared::overrides::{ImageComponent, ImageOverrider, OverriderOperator};

/// Why an image cannot be overridden.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    #[error("{0:?} is not a valid image reference")]
    Image(String),
    #[error("unsupported image component {0:?}")]
    Component(String),
    #[error("imageOverrider has the unsupported operator {0:?}: use add, remove or replace")]
    Operator(String),
}

/// The maximum length of a name in the image reference grammar.
const MAX_NAME_LEN: usize = 255;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Image {
    registry: String,
    repository: String,
    tag: String,
    digest: String,
}

impl Image {
    fn parse(text: &str) -> Option<Self> {
        let (rest, digest) = text.split_once('@').unwrap_or((text, ""));
        if text.contains('@') && !is_known_digest(digest) {
            return None;
        }
        let slash = rest.rfind('/').map_or(0, |at| at + 1);
        let (name, tag) = match rest[slash..].rfind(':') {
            Some(at) => (&rest[..slash + at], Some(&rest[slash + at + 1..])),
            None => (rest, None),
        };
        if !is_name(name) || tag.is_some_and(|tag| !is_tag(tag)) {
            return None;
        }
        let (registry, repository) = match name.split_once('/') {
            Some((first, others)) if first.contains(['.', ':']) || first == "localhost" => {
                (first, others)
            }
            _ => ("", name),
        };
        Some(Self {
            registry: registry.to_owned(),
            repository: repository.to_owned(),
            tag: tag.unwrap_or_default().to_owned(),
            digest: digest.to_owned(),
        })
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if !self.registry.is_empty() {
            text = format!("{}/", self.registry);
        }
        text.push_str(&self.repository);
        for (mark, part) in [(':', &self.tag), ('@', &self.digest)] {
            if !part.is_empty() {
                text.push(mark);
                text.push_str(part);
            }
        }
        text
    }

    /// Sets the tag or the digest, depending on the syntax of `version`, and clears the other. Other values change nothing.
    fn set_version(&mut self, version: &str) {
        if is_tag(version) {
            version.clone_into(&mut self.tag);
            self.digest.clear();
        } else if is_digest(version) {
            version.clone_into(&mut self.digest);
            self.tag.clear();
        }
    }
}

/// Returns the image reference with the overrider applied.
pub(crate) fn overridden(image: &str, overrider: &ImageOverrider) -> Result<String, ImageError> {
    let operator = match &overrider.operator {
        Some(OverriderOperator::Other(other)) => return Err(ImageError::Operator(other.clone())),
        None => return Err(ImageError::Operator(String::new())),
        Some(known) => known,
    };
    let mut parsed = Image::parse(image).ok_or_else(|| ImageError::Image(image.to_owned()))?;
    let value = overrider.value.as_str();
    let changed = |part: &str| match operator {
        OverriderOperator::Add => format!("{part}{value}"),
        OverriderOperator::Remove => String::new(),
        _ => value.to_owned(),
    };
    match &overrider.component {
        Some(ImageComponent::Registry) => parsed.registry = changed(&parsed.registry),
        Some(ImageComponent::Repository) => parsed.repository = changed(&parsed.repository),
        Some(ImageComponent::Tag) if *operator == OverriderOperator::Remove => {
            parsed.tag.clear();
            parsed.digest.clear();
        }
        Some(ImageComponent::Tag) => {
            let version = if parsed.tag.is_empty() {
                &parsed.digest
            } else {
                &parsed.tag
            };
            let version = changed(version);
            parsed.set_version(&version);
        }
        other => {
            let name = other.as_ref().map(ToString::to_string);
            return Err(ImageError::Component(name.unwrap_or_default()));
        }
    }
    Ok(parsed.text())
}

fn is_tag(text: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= 128
        && text.starts_with(word)
        && text.chars().all(|c| word(c) || matches!(c, '.' | '-'))
}

/// Returns whether the text has the form `algorithm:hex`.
fn is_digest(text: &str) -> bool {
    let Some((algorithm, hex)) = text.split_once(':') else {
        return false;
    };
    let mut parts = algorithm.split(['-', '_', '+', '.']);
    parts.all(|part| {
        part.starts_with(|c: char| c.is_ascii_alphabetic())
            && part.chars().all(|c| c.is_ascii_alphanumeric())
    }) && hex.len() >= 32
        && hex.chars().all(|c| c.is_ascii_hexdigit())
}

/// Returns whether the text is a SHA-256, SHA-384 or SHA-512 digest.
fn is_known_digest(text: &str) -> bool {
    let known = [("sha256", 64), ("sha384", 96), ("sha512", 128)];
    text.split_once(':').is_some_and(|(algorithm, hex)| {
        let lower = |c: char| matches!(c, '0'..='9' | 'a'..='f');
        known.contains(&(algorithm, hex.len())) && hex.chars().all(lower)
    })
}

/// Returns whether a name consists of valid path components. The first one may be a registry host.
fn is_name(name: &str) -> bool {
    let (first, others) = name
        .split_once('/')
        .map_or((name, None), |(first, others)| (first, Some(others)));
    let others_fit = others.is_none_or(|others| others.split('/').all(is_path_part));
    let first_fits = is_path_part(first) || (others.is_some() && is_host(first));
    name.len() <= MAX_NAME_LEN && first_fits && others_fit
}

/// Returns whether a path component has only lowercase letters and digits, separated by `.`, `_`, `__` or any number of `-`.
fn is_path_part(part: &str) -> bool {
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separators = part.split(word).filter(|separator| !separator.is_empty());
    part.starts_with(word)
        && part.ends_with(word)
        && separators.into_iter().all(|separator| {
            matches!(separator, "." | "_" | "__") || separator.chars().all(|c| c == '-')
        })
}

fn is_host(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "0"));
    let edge = |c: char| c.is_ascii_alphanumeric();
    let label = |label: &str| {
        label.starts_with(edge)
            && label.ends_with(edge)
            && label.chars().all(|c| edge(c) || c == '-')
    };
    host.split('.').all(label) && !port.is_empty() && port.chars().all(|c| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_round_trip() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        let both = format!("nginx:1@{digest}");
        for image in [
            "nginx",
            "nginx:1.27",
            "localhost/web",
            "localhost:5000/web:dev",
            "r.io/a/b_c/d--e.f:v1",
            &both,
        ] {
            assert_eq!(
                Image::parse(image).map(|image| image.text()),
                Some(image.to_owned())
            );
        }
        for wrong in [
            "",
            "Bad Image",
            "nginx:",
            ":v1",
            "r.io/",
            "r.io/-a",
            "a@sha256:00",
            "a//b",
            "A/b/C",
        ] {
            assert_eq!(Image::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_new_tag_drops_the_digest_and_a_new_registry_keeps_it() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        let change = |component, value: &str| ImageOverrider {
            component: Some(component),
            operator: Some(OverriderOperator::Replace),
            value: value.to_owned(),
            ..ImageOverrider::default()
        };
        let image = format!("nginx:1@{digest}");
        let moved = overridden(&image, &change(ImageComponent::Registry, "mirror.local"));
        assert_eq!(moved, Ok(format!("mirror.local/nginx:1@{digest}")));
        let other = overridden(&image, &change(ImageComponent::Tag, "2"));
        assert_eq!(other, Ok("nginx:2".to_owned()));
    }
}
