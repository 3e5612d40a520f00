//! Tests the check that rejects packed statements.

use std::process::Command;

use super::ROOT;

#[test]
fn only_tuples_that_pack_statements_are_rejected() {
    for (statement, is_rejected) in [
        ("let (a, mut b) = (x, y);", true),
        ("let (a, b): (u8, u8) =\n    (x.len(), f(\")\"));", true),
        ("(self.a, *b) = (x, ')');", true),
        ("match x { Some(y) => (a, b) = (y, y), None => {} }", true),
        ("let (a, b) = split(x, y);", false),
        ("let (a, b) = (x + y).overflowing_add(1);", false),
        ("let (Some(a), Some(b)) = (x, y) else { return };", false),
        ("#[cfg(test)]\nmod tests {\n    let (a, b) = (x, y);", false),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, statement).unwrap();
        let script = format!("{ROOT}/e2e/scripts/check-statements.py");
        let output = Command::new(script).arg(file.path()).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(message.contains(":1: this tuple packs"), is_rejected, "{statement}: {message}");
        assert_eq!(output.status.success(), !is_rejected, "{statement}: {message}");
    }
}
