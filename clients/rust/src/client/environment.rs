//! Reads a client's settings from the environment variables that the command line uses.

use std::ffi::OsString;
use std::path::PathBuf;

use coracle_api::Span;

use super::{Builder, Coracle};
use crate::{Error, TlsOptions};

const DEFAULT_URL: &str = "http://127.0.0.1:7070";

impl Coracle {
    /// Creates a client from the environment, without connecting. [`Builder::from_env`] lists the variables.
    ///
    /// # Errors
    /// See [`Builder::from_env`] and [`Builder::build`].
    pub fn from_env() -> Result<Self, Error> {
        Builder::from_env()?.build()
    }
}

impl Builder {
    /// Returns a builder with the settings in the environment. An empty variable counts as unset.
    ///
    /// | Variable | Setting |
    /// |---|---|
    /// | `CORACLE_URL` | The endpoints, separated by commas. The default is `http://127.0.0.1:7070` |
    /// | `CORACLE_TOKEN` | An access token. It takes precedence over the other credentials |
    /// | `CORACLE_USER`, `CORACLE_PASSWORD_FILE` | A user and the file with its password |
    /// | `CORACLE_TOKEN_FILE` | A file with an access token, if there are no other credentials |
    /// | `CORACLE_CACERT`, `CORACLE_CERT`, `CORACLE_KEY` | The files of [`TlsOptions`] |
    /// | `CORACLE_TIMEOUT` | The [deadline](Self::deadline) of a call, such as `10s` |
    ///
    /// # Errors
    /// [`Error::Invalid`] if a value is malformed, or if `CORACLE_USER` is set without `CORACLE_PASSWORD_FILE`.
    pub fn from_env() -> Result<Self, Error> {
        Self::from_variables(|name| std::env::var_os(name))
    }

    fn from_variables(variable: impl Fn(&str) -> Option<OsString>) -> Result<Self, Error> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let path = |name: &str| variable(name).map(PathBuf::from);
        // The value may be a secret, so the error does not show it.
        let text = |name: &str| {
            let text = variable(name).map(OsString::into_string).transpose();
            text.map_err(|_| Error::Invalid(format!("{name} is not valid UTF-8")))
        };

        let url = text("CORACLE_URL")?.unwrap_or_else(|| DEFAULT_URL.to_owned());
        let mut builder = Coracle::builder().endpoints([url]).tls(TlsOptions {
            ca_file: path("CORACLE_CACERT"),
            cert_file: path("CORACLE_CERT"),
            key_file: path("CORACLE_KEY"),
        });
        if let Some(timeout) = text("CORACLE_TIMEOUT")? {
            let timeout: Span =
                timeout.parse().map_err(|error| Error::Invalid(format!("CORACLE_TIMEOUT: {error}")))?;
            builder = builder.deadline(timeout.as_duration());
        }

        Ok(match (text("CORACLE_TOKEN")?, text("CORACLE_USER")?, path("CORACLE_TOKEN_FILE")) {
            (Some(token), ..) => builder.bearer(token),
            (None, Some(user), _) => {
                let missing = "CORACLE_USER is set, so set CORACLE_PASSWORD_FILE to a file with the password";
                let file = path("CORACLE_PASSWORD_FILE").ok_or_else(|| Error::Invalid(missing.to_owned()))?;
                builder.password_file(user, file)
            }
            (None, None, Some(file)) => builder.token_file(file),
            (None, None, None) => builder,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::CredentialSource;

    fn from(variables: &[(&str, &str)]) -> Result<Builder, Error> {
        Builder::from_variables(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.into()))
    }

    #[test]
    fn empty_variables_are_unset() {
        let builder = from(&[("CORACLE_URL", ""), ("CORACLE_USER", ""), ("CORACLE_TIMEOUT", "")]).unwrap();
        assert_eq!(builder.endpoints, [DEFAULT_URL]);
        assert!(builder.source.is_none());
    }

    #[test]
    fn credentials_have_the_precedence_of_the_command_line() {
        let all = [
            ("CORACLE_TOKEN", "t"),
            ("CORACLE_USER", "ann"),
            ("CORACLE_PASSWORD_FILE", "p"),
            ("CORACLE_TOKEN_FILE", "f"),
        ];
        let source = |first: usize| from(&all[first..]).unwrap().source.unwrap();
        assert!(matches!(source(0), CredentialSource::Token(_)));
        assert!(matches!(source(1), CredentialSource::PasswordFile { .. }));
        assert!(matches!(source(2), CredentialSource::File(_)));
    }

    #[test]
    fn errors_name_the_variable() {
        for (name, value) in [("CORACLE_TIMEOUT", "soon"), ("CORACLE_USER", "ann")] {
            let error = from(&[(name, value)]).unwrap_err();
            assert!(matches!(&error, Error::Invalid(why) if why.contains(name)), "{error}");
        }
    }
}
