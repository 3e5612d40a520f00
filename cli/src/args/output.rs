//! The output formats that most commands share.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    #[value(alias = "text")]
    Table,
    Wide,
    Json,
    Yaml,
}
