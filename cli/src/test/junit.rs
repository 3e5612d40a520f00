//! The report as JUnit XML, which pipelines read.

use std::fmt::Write;

use sluice_crds::printable;

use super::report::Report;

pub fn document(report: &Report) -> String {
    let total = report.tests.len();
    let failed = report.failed();
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"kubectl sluice test\" \
         tests=\"{total}\" failures=\"{failed}\">\n"
    );
    for test in &report.tests {
        let file = escaped(&test.file);
        let name = escaped(&test.name);
        let failure = if test.passed {
            String::new()
        } else {
            format!("<failure message=\"{}\"/>", escaped(&test.describe_failure()))
        };
        writeln!(text, "<testcase classname=\"{file}\" name=\"{name}\">{failure}</testcase>")
            .expect("writing to a String cannot fail");
    }
    text + "</testsuite>\n</testsuites>"
}

/// XML 1.0 cannot represent most control characters, U+FFFE or U+FFFF, so they become backslash escapes.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in printable(text).chars() {
        match char {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            char => escaped.push(char),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped() {
        assert_eq!(escaped("a<b> & \"c\"\u{7}\u{ffff}"), r"a&lt;b&gt; &amp; &quot;c&quot;\u{7}\u{ffff}");
    }
}
