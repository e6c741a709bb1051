//! Translates the values of etcd's flags to Coracle's settings, with etcd's defaults.

use super::input::EtcdInput;
use super::{Effect, flags, limits, listeners};
use crate::config::SettingOrigin;
use crate::config::layers::{GivenSettings, RawSetting};

/// etcd's input, and the settings that it has become so far.
pub struct Translation {
    pub input: EtcdInput,
    settings: GivenSettings,
}

/// Returns the settings and the warnings.
pub fn translate(input: EtcdInput) -> Result<(GivenSettings, Vec<String>), String> {
    let mut out = Translation { input, settings: Vec::new() };
    listeners::drop_unused_auto_tls(&mut out);
    out.check_untranslated()?;

    let name = out.input.get("name").unwrap_or("default").to_owned();
    let data = out.input.get("data-dir").map_or_else(|| format!("{name}.etcd"), str::to_owned);
    // As in etcd, only the first start uses the name and the initial cluster.
    let is_first_start = !has_data(&data);
    if is_first_start {
        if let Some(other) = out.input.legacy_data_dir.as_ref().filter(|it| has_data(it)) {
            return Err(format!(
                "the data directory that etcd takes from this configuration is empty, but the one that Coracle 0.1.3 took has data: move it, or correct data-dir empty={data:?} found={other:?}"
            ));
        }
        out.set("name", &name);
    }
    out.set("data-dir", data);

    listeners::clients(&mut out)?;
    listeners::peers(&mut out, &name, is_first_start)?;
    out.timing()?;
    out.storage()?;
    limits::translate(&mut out);
    out.logins();
    out.logging();
    Ok((out.settings, out.input.warnings))
}

fn has_data(directory: &str) -> bool {
    crate::config::path(directory.into()).is_ok_and(|path| path.join("IDENTITY").exists())
}

impl Translation {
    /// Sets the counterpart of `flag`.
    pub fn set(&mut self, flag: &'static str, value: impl Into<String>) {
        self.set_other(flag, settings_of(flag)[0], value);
    }

    /// Sets another of the settings that the table lists for `flag`.
    pub fn set_other(&mut self, flag: &'static str, setting: &str, value: impl Into<String>) {
        debug_assert!(settings_of(flag).contains(&setting), "the table does not list {setting} for {flag}");
        let given = RawSetting { text: value.into().into(), origin: SettingOrigin::Etcd(flag) };
        self.settings.push((setting.to_owned(), given));
    }

    /// Sets the counterpart of `flag` to the same text, if the flag is given.
    pub fn copy(&mut self, flag: &'static str) {
        if let Some(value) = self.input.get(flag).map(str::to_owned) {
            self.set(flag, value);
        }
    }

    pub fn warn(&mut self, message: impl Into<String>) {
        self.input.warnings.push(message.into());
    }

    fn number(&self, flag: &str) -> Result<Option<i64>, String> {
        let parse = |text: &str| {
            limits::number(text).ok_or_else(|| format!("--{flag} must be a whole number value={text:?}"))
        };
        self.input.get(flag).map(parse).transpose()
    }

    fn check_untranslated(&mut self) -> Result<(), String> {
        for (name, value) in &self.input.values {
            let (_, row) = flags::find(name).expect("the input has only flags from the table");
            match row.effect {
                Effect::Ignored => self.input.warnings.push(format!("--{name} is ignored. {}", row.note)),
                Effect::Rejected { unless } if !unless.contains(&value.as_str()) => {
                    return Err(format!("--{name} is not supported. {}", row.note));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn timing(&mut self) -> Result<(), String> {
        let heartbeat = self.number("heartbeat-interval")?.unwrap_or(100);
        let election = self.number("election-timeout")?.unwrap_or(1000);
        if heartbeat < 1 || election / 5 < heartbeat || election > 50_000 {
            return Err(format!(
                "--election-timeout must be at least 5 times --heartbeat-interval, and at most 50000 milliseconds election-timeout={election} heartbeat-interval={heartbeat}"
            ));
        }

        // etcd replaces a leader after one to two of its timeouts, and Coracle after about three.
        let heartbeat = heartbeat.clamp(10, 5000);
        let halved = (election / 2).max(3 * heartbeat).max(50);
        self.set("heartbeat-interval", format!("{heartbeat}ms"));
        self.set("election-timeout", format!("{halved}ms"));
        self.set_other(
            "election-timeout",
            "request_timeout",
            format!("{}ms", (5000 + 2 * election).max(5 * halved)),
        );
        Ok(())
    }

    fn storage(&mut self) -> Result<(), String> {
        const RETENTION: &str = "auto-compaction-retention";
        match self.number("quota-backend-bytes")? {
            Some(bytes @ 1..) => self.set("quota-backend-bytes", bytes.to_string()),
            Some(..=-1) => {
                self.warn("a negative --quota-backend-bytes is ignored: the quota cannot be turned off");
            }
            _ => {}
        }

        self.set_other(RETENTION, "etcd_history", "true");
        let retention = self.input.get(RETENTION).filter(|text| text.contains(|c| ('1'..='9').contains(&c)));
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        match (self.input.get("auto-compaction-mode").unwrap_or("periodic"), retention) {
            ("periodic", Some(hours)) if is_number(hours) => self.set(RETENTION, format!("{hours}h")),
            ("periodic", Some(_)) => self.copy(RETENTION),
            ("revision", Some(_)) => {
                self.set_other(RETENTION, "history_bytes", "2GiB");
                self.warn(
                    "--auto-compaction-mode=revision keeps 2 GiB of history, not a number of revisions",
                );
            }
            ("periodic" | "revision", None) => {}
            (mode, _) => {
                return Err(format!("--auto-compaction-mode must be periodic or revision value={mode:?}"));
            }
        }

        // The file has durations in nanoseconds.
        let progress = match self.input.get("watch-progress-notify-interval") {
            None | Some("0" | "0s") => "10m".to_owned(),
            Some(text) => limits::number(text)
                .map_or(text.to_owned(), |nanos| format!("{}ms", (nanos / 1_000_000).max(100))),
        };
        self.set("watch-progress-notify-interval", progress);
        Ok(())
    }

    fn logins(&mut self) {
        let options =
            self.input.get("auth-token").and_then(|text| text.strip_prefix("jwt")).map(str::to_owned);
        let of_jwt =
            options.iter().flat_map(|it| it.split(',')).find_map(|option| option.strip_prefix("ttl="));
        match (of_jwt, self.input.get("auth-token-ttl")) {
            (Some(ttl), _) => self.set("auth-token", ttl),
            (None, Some(seconds)) if seconds != "0" => {
                let seconds = limits::number(seconds).map_or(seconds.to_owned(), |it| it.to_string());
                self.set("auth-token-ttl", format!("{seconds}s"));
            }
            _ => {}
        }
        if options.is_some() {
            self.warn(
                "the keys in --auth-token are not used: tokens are valid on all members, and are not JWTs",
            );
        }
    }

    fn logging(&mut self) {
        match self.input.get("log-level") {
            _ if self.input.is_true("debug") => self.set("debug", "debug"),
            Some("panic" | "dpanic" | "fatal") => self.set("log-level", "error"),
            _ => self.copy("log-level"),
        }
        match self.input.get("log-format") {
            None => self.set("log-format", "json"),
            Some("console") => self.set("log-format", "pretty"),
            Some(_) => self.copy("log-format"),
        }
    }
}

fn settings_of(flag: &str) -> &'static [&'static str] {
    match flags::find(flag) {
        Some((_, flags::EtcdFlags { effect: Effect::Sets(settings), .. })) => settings,
        _ => unreachable!("the table does not translate {flag}"),
    }
}
