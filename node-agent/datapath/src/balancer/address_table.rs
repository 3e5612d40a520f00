//! Builds the cuckoo hash tables in which the program looks up addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_abi::{AddressEntry, AddressTable};

use crate::addresses::address_bytes;

/// Entries per address. At this load, nearly every seed places all addresses.
const SPARSENESS: usize = 4;
/// An insertion that displaces this many entries is taken to be in a cycle.
const MAX_MOVES: usize = 64;
/// The seeds to try come from a linear congruential generator. Its even increment keeps them odd.
const FIRST_SEED: u64 = 0x9e37_79b9_7f4a_7c15;
const SEED_MULTIPLIER: u64 = 0xd134_2543_de82_ef95;
const SEED_INCREMENT: u64 = 2;

/// Returns the table's parameters, without its offset, and its entries. Every entry needs a role, because a cell without one
/// counts as empty.
pub fn build(entries: &BTreeMap<IpAddr, AddressEntry>) -> (AddressTable, Vec<AddressEntry>) {
    let size = (entries.len() * SPARSENESS).next_power_of_two();
    let mut seed = FIRST_SEED;
    loop {
        let table = AddressTable { seed, offset: 0, mask: size as u32 - 1 };
        let mut cells = vec![AddressEntry::default(); size];
        let mut keyed =
            entries.iter().map(|(address, entry)| AddressEntry { address: halves(*address), ..*entry });
        let has_placed_all = keyed.all(|entry| insert(&table, &mut cells, entry));
        if has_placed_all {
            return (table, cells);
        }
        seed = seed.wrapping_mul(SEED_MULTIPLIER).wrapping_add(SEED_INCREMENT);
    }
}

/// Returns false if the insertion runs into a cycle. The table then lacks an entry.
fn insert(table: &AddressTable, cells: &mut [AddressEntry], mut entry: AddressEntry) -> bool {
    let mut position = table.positions(entry.address)[0];
    for _ in 0..MAX_MOVES {
        entry = std::mem::replace(&mut cells[position as usize], entry);
        let was_empty = entry.roles == 0;
        if was_empty {
            return true;
        }
        let [first, second] = table.positions(entry.address);
        position = if position == first { second } else { first };
    }
    false
}

fn halves(address: IpAddr) -> [u64; 2] {
    let bits = u128::from_be_bytes(address_bytes(address));
    [(bits >> 64) as u64, bits as u64]
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn every_address_is_at_one_of_its_two_positions() {
        let patterns: [fn(u32) -> IpAddr; 3] = [
            |number| Ipv4Addr::from_bits(0x0a00_0000 + number).into(),
            |number| Ipv6Addr::from_bits(0xfd << 120 | u128::from(number) << 64 | 1).into(),
            |number| Ipv6Addr::from_bits(0xfd << 120 | u128::from(number) << 48).into(),
        ];
        for (address, count) in
            patterns.iter().flat_map(|address| [0, 1, 2, 100, 20_000].map(|count| (address, count)))
        {
            let entry = |slot| (address(slot), AddressEntry { roles: 1, slot, ..AddressEntry::default() });
            let entries: BTreeMap<_, _> = (0..count).map(entry).collect();
            let (table, cells) = build(&entries);
            for (address, entry) in &entries {
                let expected = AddressEntry { address: halves(*address), ..*entry };
                assert!(
                    table.positions(expected.address).iter().any(|at| cells[*at as usize] == expected),
                    "{address}"
                );
            }
        }
    }
}
