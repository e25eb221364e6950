//! The flags that were set, by the command line, by variables or by a file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::flags::{self, Effect, Flag, OtherFlag};
use super::values;

/// The flags that restrict access. etcd ignores them if they are misspelled as variables, or set beside a configuration
/// file, and then runs open.
const RESTRICTING: [&str; 9] = [
    "client-cert-auth",
    "client-cert-allowed-hostname",
    "client-crl-file",
    "trusted-ca-file",
    "peer-client-cert-auth",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
    "peer-trusted-ca-file",
];

/// The most edits by which a misspelled name differs.
const TYPOS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Given {
    /// No value is empty, and that of a switch is `true` or `false`.
    values: BTreeMap<&'static str, (Flag, String)>,
    pub(super) warnings: Vec<String>,
    /// The flags on the command line that etcd does not have, with their unchecked values.
    pub(super) others: BTreeMap<String, String>,
}

impl Given {
    /// Reads Go's syntax: one or two dashes, and the value after `=` or, except for a switch, in the next argument.
    pub(super) fn of_arguments(arguments: &[String], others: &[OtherFlag<'_>]) -> Result<Self, String> {
        let arguments = arguments.strip_suffix(&["--".to_owned()]).unwrap_or(arguments);
        let (mut given, mut rest) = (Self::default(), arguments.iter());
        while let Some(argument) = rest.next() {
            let Some(text) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
                return Err(match &**argument {
                    "gateway" | "grpc-proxy" => {
                        format!("there is no `{argument}`: that of etcd's own program works with raftmap")
                    }
                    _ => format!("{argument:?} is not a flag; a switch takes its value after `=`"),
                });
            };
            let (name, value) =
                text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
            let mut take_value = |is_switch: bool| {
                let value = value.or(is_switch.then_some("true")).or_else(|| rest.next().map(String::as_str));
                value.ok_or_else(|| format!("flag needs an argument: -{name}"))
            };
            if let Some(flag) = flags::find(name) {
                given.set(flag, take_value(flag.is_switch)?)?;
            } else if let Some(flag) = others.iter().find(|flag| flag.name == name) {
                given.others.insert(name.to_owned(), take_value(flag.is_switch)?.to_owned());
            } else {
                return Err(format!("flag provided but not defined: -{name}; see --help"));
            }
        }
        Ok(given)
    }

    /// Adds the flags that are not set yet. Other programs keep their variables under the same prefix, with secrets
    /// among them.
    pub(super) fn add_variables(&mut self, variables: &[(String, String)]) -> Result<(), String> {
        let mut unknown = Vec::new();
        for (variable, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            let Some(name) = variable.strip_prefix("ETCD_") else { continue };
            let name = name.to_ascii_lowercase().replace('_', "-");
            match flags::find(&name).filter(|flag| !["version", "help", "h"].contains(&flag.name)) {
                None => unknown.push((variable.as_str(), name)),
                Some(flag) if self.values.contains_key(flag.name) => {
                    self.warnings.push(format!("{variable} is ignored, because --{} is set", flag.name));
                }
                Some(flag) => self.set(flag, value).map_err(|reason| format!("{variable}: {reason}"))?,
            }
        }
        for (variable, name) in &unknown {
            let is_meant = |flag: &&str| strsim::damerau_levenshtein(flag, name) <= TYPOS_MAX;
            if let Some(flag) =
                RESTRICTING.into_iter().find(is_meant).filter(|it| !self.values.contains_key(it))
            {
                let real = flag.to_ascii_uppercase().replace('-', "_");
                return Err(format!(
                    "the variable {variable} has no effect: rename it to ETCD_{real}, or unset it"
                ));
            }
        }
        let unknown: Vec<_> = unknown.into_iter().map(|(variable, _)| variable).collect();
        if !unknown.is_empty() {
            self.warnings
                .push(format!("these variables name no flag, and are ignored: {}", unknown.join(", ")));
        }
        Ok(())
    }

    /// As in etcd, a file takes the place of all other settings of etcd. Fails if that would lift a restriction.
    pub(super) fn replaced_by(self, mut of_file: Self) -> Result<Self, String> {
        let restricts = |given: &Self, name| given.text(name).is_some_and(|value| value != "false");
        if let Some(name) =
            RESTRICTING.into_iter().find(|name| restricts(&self, name) && !restricts(&of_file, name))
        {
            return Err(format!(
                "--{name} has no effect beside --config-file: set it in that file, or remove the flag or its variable"
            ));
        }
        let ignored: Vec<_> = self.values.into_keys().filter(|name| *name != "config-file").collect();
        if !ignored.is_empty() {
            of_file.warnings.push(format!(
                "only --config-file counts, so these flags are ignored: {}",
                ignored.join(", ")
            ));
        }
        Ok(Self { others: self.others, ..of_file })
    }

    /// An empty value restores the default.
    pub(super) fn set(&mut self, flag: Flag, value: &str) -> Result<(), String> {
        let value = match value.trim() {
            "" => {
                self.values.remove(flag.name);
                return Ok(());
            }
            value if flag.is_switch => {
                values::switch(value).map_err(|reason| invalid(flag.name, value, &reason))?.to_string()
            }
            value => value.to_owned(),
        };
        self.values.insert(flag.name, (flag, value));
        Ok(())
    }

    /// Fails if a refused flag is set, and warns of unsupported ones. Returns the flags without effect.
    pub(super) fn check_effects(&mut self) -> Result<Vec<&'static str>, String> {
        let mut without_effect = Vec::new();
        for (flag, value) in self.values.values() {
            match flag.effect {
                Effect::Honored | Effect::Always => {}
                Effect::Refused(lack) if *value != lack.off => {
                    return Err(format!("--{} is not supported: {}", flag.name, lack.instead));
                }
                Effect::Lacking(lack) if *value != lack.off => {
                    self.warnings.push(format!("--{} is not supported: {}", flag.name, lack.instead));
                }
                Effect::None | Effect::Lacking(_) | Effect::Refused(_) => without_effect.push(flag.name),
            }
        }
        Ok(without_effect)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        debug_assert!(flags::find(name).is_some_and(|flag| flag.effect != Effect::None), "{name}");
        self.values.get(name).map(|(_, value)| value.as_str())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// The items between commas.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let items = self.text(name).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    pub(super) fn parse<T>(
        &self,
        name: &str,
        default: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        let text = self.text(name).unwrap_or(default);
        parse(text).map_err(|reason| invalid(name, text, &reason))
    }

    pub(super) fn number(&self, name: &str, default: u32, range: RangeInclusive<u32>) -> Result<u32, String> {
        self.parse(name, &default.to_string(), |text| {
            let number = values::number(text)
                .and_then(|number| u32::try_from(number).ok())
                .filter(|number| range.contains(number));
            number.ok_or_else(|| format!("use a number from {} to {}", range.start(), range.end()))
        })
    }

    /// Like [`Self::number`], for a flag with which etcd starts whatever its number. Outside of `range`, 0 means the
    /// default, and another number the nearest end.
    pub(super) fn nearest(
        &self,
        name: &str,
        default: u32,
        range: RangeInclusive<u32>,
        warnings: &mut Vec<String>,
    ) -> Result<u32, String> {
        let set: u64 = self.parse(name, &default.to_string(), |text| {
            values::number(text).ok_or_else(|| "use a number".to_owned())
        })?;
        let nearest = match u32::try_from(set).unwrap_or(u32::MAX) {
            0 if !range.contains(&0) => default,
            set => set.clamp(*range.start(), *range.end()),
        };
        if u64::from(nearest) != set {
            warnings.push(format!("--{name} is {set}, and counts as {nearest}"));
        }
        Ok(nearest)
    }

    /// `None`: it is zero or negative, which turns a setting off.
    pub(super) fn duration(&self, name: &str, default: &str) -> Result<Option<Duration>, String> {
        let time = self
            .parse(name, default, |text| values::duration(if text.starts_with('-') { "0" } else { text }))?;
        Ok(Some(time).filter(|time| !time.is_zero()))
    }

    /// The value for one of some words, in any letter case.
    pub(super) fn choice<T: Copy>(
        &self,
        name: &str,
        default: &str,
        choices: &[(&str, T)],
    ) -> Result<T, String> {
        self.parse(name, default, |text| {
            let found =
                choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|(_, value)| *value);
            found.ok_or_else(|| {
                format!("use one of {}", choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", "))
            })
        })
    }
}

fn invalid(name: &str, value: &str, reason: &str) -> String {
    format!("invalid value {value:?} for --{name}: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(arguments: &str) -> Result<Given, String> {
        Given::of_arguments(&arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), &[])
    }

    #[test]
    fn flags_have_the_syntax_of_go_and_come_before_variables() {
        let mut given =
            of("-name a --name=b --auto-tls --client-cert-auth=F --experimental-max-learners 3").unwrap();
        let variables = [
            ("ETCD_NAME", "c"),
            ("ETCD_DATA_DIR", "d"),
            ("ETCD_ROOT_PASSWORD", "secret"),
            ("ETCD_CERT_FILE", ""),
        ];
        given.add_variables(&variables.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap();
        let texts = ["name", "auto-tls", "client-cert-auth", "max-learners", "data-dir", "cert-file"]
            .map(|name| given.text(name));
        assert_eq!(texts, [Some("b"), Some("true"), Some("false"), Some("3"), Some("d"), None]);
        let warnings = given.warnings.join("\n");
        assert!(
            warnings.contains("ETCD_NAME is ignored") && warnings.ends_with(": ETCD_ROOT_PASSWORD"),
            "{warnings}"
        );
    }

    #[test]
    fn a_restriction_takes_effect_or_refuses_the_start() {
        let with = |arguments, variable: &str| {
            of(arguments).unwrap().add_variables(&[(variable.to_owned(), "true".to_owned())])
        };
        assert!(
            with("", "ETCD_CLIENT_CERT_AUHT").unwrap_err().contains("rename it to ETCD_CLIENT_CERT_AUTH")
        );
        assert_eq!(with("--client-cert-auth", "ETCD_CLIENT_CERT_AUHT"), Ok(()));
        assert_eq!(with("", "ETCD_CLIENT_CERT_KEY"), Ok(()), "that of a start script");

        let replace = |flags, file| of(flags).unwrap().replaced_by(of(file).unwrap()).map(drop);
        assert!(
            replace("--client-cert-auth", "--name a")
                .unwrap_err()
                .contains("--client-cert-auth has no effect")
        );
        assert_eq!(
            replace("--client-cert-auth --trusted-ca-file a", "--client-cert-auth --trusted-ca-file b"),
            Ok(())
        );
        assert_eq!(replace("--client-cert-auth=false --name b", "--name a"), Ok(()));
    }

    #[test]
    fn mistakes_are_named() {
        for (arguments, expected) in [
            ("--nmae a", "not defined: -nmae"),
            ("--name", "needs an argument"),
            ("--auto-tls true", "after `=`"),
            ("--auto-tls=yes", "true or false"),
            ("grpc-proxy start", "etcd's own program"),
            ("--proxy=on", "--proxy is not supported"),
        ] {
            let error = of(arguments).and_then(|mut given| given.check_effects()).unwrap_err();
            assert!(error.contains(expected), "{arguments}: {error}");
        }
        let mut given = of("--proxy off --enable-v2=false --wal-dir= --snapshot-count 10 --name a").unwrap();
        assert_eq!(given.check_effects().unwrap(), ["enable-v2", "proxy", "snapshot-count"]);
    }
}
