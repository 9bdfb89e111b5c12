//! The priority order of API versions.

/// Returns a sort key that ranks stable above beta above alpha, and then by number.
pub fn priority(version: &str) -> (u8, u32, u32) {
    let digits = |text: &str| text.parse::<u32>().unwrap_or_default();
    let number = version.trim_start_matches('v');
    if let Some((major, minor)) = number.split_once("alpha") {
        (0, digits(major), digits(minor))
    } else if let Some((major, minor)) = number.split_once("beta") {
        (1, digits(major), digits(minor))
    } else {
        (2, digits(number), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_versions_come_first() {
        let mut versions = ["v1alpha1", "v2beta1", "v1", "v1beta2", "v2", "v1alpha2"];
        versions.sort_by_key(|version| std::cmp::Reverse(priority(version)));
        assert_eq!(
            versions,
            ["v2", "v1", "v2beta1", "v1beta2", "v1alpha2", "v1alpha1"]
        );
    }
}
