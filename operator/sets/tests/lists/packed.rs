//! Gzip files and tar archives.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use sluice_sets::{ListError, read_complete_list, unpack};

use super::{read, shown};

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(bytes).expect("written");
    packed.finish().expect("packed")
}

pub fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path, *bytes).expect("appended");
    }
    archive.into_inner().expect("an archive")
}

#[test]
fn a_gzip_file_is_read_whole_or_not_at_all() {
    let packed = [gzip(b"\xef\xbb\xbf192.0.2.0/24\r\n"), gzip(b"2001:db8::/32\r\n")].concat();
    assert_eq!(read(&packed), "192.0.2.0/24 2001:db8::/32");
    assert_eq!(shown(&read_complete_list(&packed, &[]).expect("a list")), read(&packed));
    let one = gzip(b"192.0.2.0/24\n198.51.100.0/24\n");
    for length in 2..one.len() {
        assert!(read(&one[..length]).contains("download it again"), "{length}");
    }
}

#[test]
fn the_unpacked_size_is_limited() {
    let packed = gzip(&[b'\n'; 10_000]);
    assert_eq!(unpack(&packed, 10_000).map(|bytes| bytes.len()), Ok(10_000));
    assert_eq!(unpack(&packed, 9_999), Err(ListError::TooLarge { limit: 9_999 }));
}

#[test]
fn an_archive_must_have_one_database() {
    let archive = tar(&[("d/LICENSE.txt", b"terms"), ("d/._a.mmdb", b"attributes"), ("d/a.mmdb", b"data")]);
    assert_eq!(&*unpack(&gzip(&archive), 1 << 20).expect("one database"), b"data");
    assert_eq!(unpack(&tar(&[("a.mmdb", b"a"), ("b.mmdb", b"b")]), 0), Err(ListError::Archive));
    assert_eq!(unpack(&tar(&[("a.txt", b"192.0.2.7")]), 0), Err(ListError::Archive));
}
