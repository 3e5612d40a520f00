//! Tests steering rules against real drivers, up to the driver's answer. No NIC of qemu accepts a filter on IP fields.

use std::fs;

use sluice_datapath::ntuple;
use sluice_plan::QueueRule;
use sluice_testkit::netns::ip;

use super::guest;

fn dns_replies(queue: u32) -> [QueueRule; 1] {
    [QueueRule {
        name: "dns".into(),
        queue,
        is_ipv6: false,
        protocol: 17,
        source: None,
        destination: None,
        source_port: Some(53),
        destination_port: None,
    }]
}

/// Finds the e1000 by its driver. Another test may have renamed it, and it returns shortly after that test ends.
fn find_e1000() -> String {
    let find = || {
        let mut nics = fs::read_dir("/sys/class/net").unwrap().flatten();
        nics.find(|nic| {
            fs::read_link(nic.path().join("device/driver")).is_ok_and(|driver| driver.ends_with("e1000"))
        })
    };
    guest::poll(find).unwrap().file_name().into_string().unwrap()
}

#[track_caller]
fn assert_rejected(nic: &str, queue: u32, parts: &[&str]) {
    let error = ntuple::set(nic, &dns_replies(queue), &[]).unwrap_err();
    let message = error.to_string();
    println!("{message}");
    assert!(message.contains("rule dns") && parts.iter().all(|part| message.contains(part)), "{message}");
    assert!(error.installed().is_empty());
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn drivers_without_ntuple_filters_are_reported() {
    guest::assert_in_guest();
    for (nic, driver) in [(guest::STEERING_CLIENT, "(driver virtio_net)"), (&find_e1000(), "(driver e1000)")]
    {
        assert_rejected(nic, 0, &[driver, "Operation not supported", "it has no ntuple filters"]);
    }
}

/// The driver reports its queues and a table of 16 filters, but accepts no filter on the emulated 82576.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn igb_reports_its_table_and_rejects_the_filter() {
    guest::assert_in_guest();
    let nic = guest::STEERING_IGB;
    ip(&["link", "set", nic, "up"]).unwrap();
    assert_rejected(nic, 64, &["(driver igb)", "queue 64 does not exist"]);
    assert_rejected(nic, 0, &["(driver igb)", "Operation not supported", "it has no ntuple filters"]);
    assert!(ntuple::set(nic, &[], &[8]).unwrap().is_empty(), "an empty location needs no removal");

    let [rule] = dns_replies(0);
    let rules: Vec<_> = (1..=17).map(|port| QueueRule { source_port: Some(port), ..rule.clone() }).collect();
    let full = ntuple::set(nic, &rules, &[]).unwrap_err().to_string();
    assert!(full.contains("room for 16 of 17 filters"), "{full}");
}
