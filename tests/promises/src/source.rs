//! Where a history comes from: a seed or a file.

use std::{convert::Infallible, fmt, path::PathBuf, str::FromStr};

use crate::history::{
    History, file,
    generate::{self, Driver},
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Seed(u64),
    File(PathBuf),
}

impl Source {
    /// Returns the histories of a folder of this crate.
    pub fn all_in(folder: &str) -> Result<Vec<Self>, String> {
        Ok(file::list(folder, "json")?
            .into_iter()
            .map(Self::File)
            .collect())
    }

    pub fn history(&self, driver: Driver) -> Result<History, String> {
        match self {
            Self::Seed(seed) => Ok(generate::history(*seed, driver)),
            Self::File(path) => file::read(path),
        }
    }
}

impl FromStr for Source {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(text
            .parse()
            .map_or_else(|_| Self::File(text.into()), Self::Seed))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed) => write!(formatter, "seed {seed}"),
            Self::File(path) => path
                .strip_prefix(file::stored(""))
                .unwrap_or(path)
                .display()
                .fmt(formatter),
        }
    }
}
