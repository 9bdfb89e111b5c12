//! The settings of the web UI.

use evenkeel_api::auth::token::SecretText;
use evenkeel_control_plane_identity::auth::oidc::login::Client;

use super::{
    flags::ServeFlags,
    settings::{SettingsError, invalid_flag},
};

#[derive(Clone, Debug)]
pub struct UiSettings {
    /// The OIDC client. Without one, only links sign people in.
    pub oidc: Option<Client>,
}

/// Returns the settings, or `None` if the UI is off.
pub(super) fn resolve(flags: &ServeFlags) -> Result<Option<UiSettings>, SettingsError> {
    if flags.ui == Some(false) {
        return Ok(None);
    }
    let Some(id) = flags.ui_oidc_client_id.clone() else {
        if flags.ui_oidc_client_secret_file.is_some() || flags.ui_oidc_scopes.is_some() {
            return invalid_flag(
                "ui-oidc-client-id",
                "is required with --ui-oidc-client-secret-file and --ui-oidc-scopes",
            );
        }
        return Ok(Some(UiSettings { oidc: None }));
    };
    if flags.authentication_config.is_none() {
        return invalid_flag(
            "ui-oidc-client-id",
            "needs --authentication-config, which names the issuer",
        );
    }
    let secret = flags.ui_oidc_client_secret_file.as_ref().map(|path| {
        match evenkeel_program::text::read(path) {
            Ok(text) if !text.trim().is_empty() => Ok(SecretText::new(text.trim())),
            Ok(_) => invalid_flag(
                "ui-oidc-client-secret-file",
                format!("{} is empty", path.display()),
            ),
            Err(error) => invalid_flag(
                "ui-oidc-client-secret-file",
                format!("failed to read {}: {error}", path.display()),
            ),
        }
    });
    let scopes = flags
        .ui_oidc_scopes
        .as_deref()
        .unwrap_or("email,profile")
        .split([',', ' ']);
    let scopes =
        std::iter::once("openid").chain(scopes.filter(|scope| !["", "openid"].contains(scope)));
    let client = Client {
        id,
        secret: secret.transpose()?,
        scope: scopes.collect::<Vec<_>>().join(" "),
    };
    Ok(Some(UiSettings { oidc: Some(client) }))
}
