//! Losses between the driver and the stack.

/// Sums over all CPUs of /proc/net/softnet_stat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Softnet {
    /// Packets dropped because the backlog was full.
    pub dropped: u64,
    /// Times that the poll loop ran out of budget or time with work left.
    pub time_squeeze: u64,
}

impl Softnet {
    /// Returns `None` if the file is missing or has an unknown format.
    pub fn read() -> Option<Softnet> {
        Softnet::parse(&std::fs::read_to_string("/proc/net/softnet_stat").ok()?)
    }

    /// One line per CPU, hexadecimal: processed, dropped, time_squeeze, …
    fn parse(text: &str) -> Option<Softnet> {
        let mut sum = Softnet::default();
        for line in text.lines() {
            let mut columns = line.split_whitespace().map(|column| u64::from_str_radix(column, 16));
            let _processed = columns.next()?.ok()?;
            sum.dropped += columns.next()?.ok()?;
            sum.time_squeeze += columns.next()?.ok()?;
        }
        Some(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_all_cpus() {
        let text = "0000a1b2 00000003 00000010 00000000\n00000001 0000000f 00000001 00000000\n";
        assert_eq!(Softnet::parse(text), Some(Softnet { dropped: 18, time_squeeze: 17 }));
    }

    #[test]
    fn unknown_format_yields_none() {
        assert_eq!(Softnet::parse("cpu0 12\n"), None);
    }
}
