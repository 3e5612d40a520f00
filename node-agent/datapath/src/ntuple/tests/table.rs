//! Tests counting and listing filters against a driver that accepts only the exact count.

use std::cell::Cell;
use std::cmp::Ordering;
use std::io;

use bytemuck::Zeroable;

use crate::ntuple::driver::Table;
use crate::ntuple::ioctl::{Command, read_table};

/// `counts` holds the number of filters at each call to the driver. The last number stays.
fn read(counts: &[u32]) -> io::Result<Table> {
    let calls = Cell::new(0);
    let present = || counts[calls.replace(calls.get() + 1).min(counts.len() - 1)];
    let answer = |count, data| {
        let mut answer = Command::zeroed();
        (answer.count, answer.data) = (count, data);
        answer
    };
    read_table(
        || Ok(answer(present(), 0)),
        |count| match count.cmp(&present()) {
            Ordering::Greater => Err(io::Error::from_raw_os_error(libc::EINVAL)),
            Ordering::Less => Err(io::Error::from_raw_os_error(libc::EMSGSIZE)),
            Ordering::Equal => Ok((answer(count, 1024), (0..count).collect())),
        },
    )
}

#[test]
fn the_table_is_listed_with_the_exact_count_even_while_it_changes() {
    for (counts, used) in [(&[0][..], 0), (&[3], 3), (&[3, 4], 4), (&[3, 2, 2, 5], 5)] {
        let table = read(counts).unwrap();
        assert_eq!((table.size, table.used.len()), (1024, used), "{counts:?}");
    }
}

#[test]
fn a_table_that_never_settles_is_an_error() {
    let growing: Vec<u32> = (0..100).collect();
    assert_eq!(read(&growing).unwrap_err().raw_os_error(), Some(libc::EMSGSIZE));
}
