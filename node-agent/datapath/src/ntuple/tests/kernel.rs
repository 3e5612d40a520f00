//! Compares the encoding with the kernel's header, and calls the real ioctl. The test on a veth needs root.

use std::process::Command as Process;

use bytemuck::bytes_of;
use sluice_plan::QueueRule;
use sluice_testkit::netns::enter_new;

use super::rule;
use crate::ntuple::driver::{ANY_LOCATION, Feature};
use crate::ntuple::filter::Filter;
use crate::ntuple::ioctl::{self, Command, Nic};
use crate::ntuple::set;

fn run(program: &str, arguments: &[&str]) -> Vec<u8> {
    let output = Process::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Compiles and runs C statements with the kernel's header, and returns their output.
fn run_c(statements: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    let [source, program] = ["main.c", "main"].map(|name| directory.path().join(name).display().to_string());
    let includes =
        ["arpa/inet.h", "linux/ethtool.h", "stddef.h", "stdio.h"].map(|file| format!("#include <{file}>\n"));
    std::fs::write(&source, format!("{}int main(void) {{ {statements} }}", includes.concat())).unwrap();
    run("cc", &[&source, "-o", &program]);
    run(&program, &[])
}

#[test]
fn constants_equal_those_of_the_kernel_header() {
    let constants = [
        ("ETHTOOL_GDRVINFO", ioctl::ETHTOOL_GDRVINFO),
        ("ETHTOOL_GSTRINGS", ioctl::ETHTOOL_GSTRINGS),
        ("ETHTOOL_GRXRINGS", ioctl::ETHTOOL_GRXRINGS),
        ("ETHTOOL_GRXCLSRLCNT", ioctl::ETHTOOL_GRXCLSRLCNT),
        ("ETHTOOL_GRXCLSRULE", ioctl::ETHTOOL_GRXCLSRULE),
        ("ETHTOOL_GRXCLSRLALL", ioctl::ETHTOOL_GRXCLSRLALL),
        ("ETHTOOL_SRXCLSRLDEL", ioctl::ETHTOOL_SRXCLSRLDEL),
        ("ETHTOOL_SRXCLSRLINS", ioctl::ETHTOOL_SRXCLSRLINS),
        ("ETHTOOL_GSSET_INFO", ioctl::ETHTOOL_GSSET_INFO),
        ("ETHTOOL_GFEATURES", ioctl::ETHTOOL_GFEATURES),
        ("ETH_SS_FEATURES", ioctl::ETH_SS_FEATURES),
        ("ETH_GSTRING_LEN", ioctl::ETH_GSTRING_LEN as u32),
        ("RX_CLS_LOC_SPECIAL", ioctl::RX_CLS_LOC_SPECIAL),
        ("RX_CLS_LOC_ANY", ANY_LOCATION),
        ("sizeof(struct ethtool_drvinfo)", ioctl::DRVINFO_BYTES as u32),
        ("offsetof(struct ethtool_rxnfc, rule_locs)", ioctl::LOCATIONS_OFFSET as u32),
        ("offsetof(struct ethtool_rxnfc, rule_cnt)", std::mem::offset_of!(Command, count) as u32),
        ("offsetof(struct ethtool_rxnfc, data)", std::mem::offset_of!(Command, data) as u32),
    ];
    run_c(
        &constants.map(|(name, value)| format!("_Static_assert({name} == {value}u, \"{name}\");")).concat(),
    );
}

#[test]
fn a_filter_has_the_bytes_of_the_kernel_struct() {
    let families = [
        (
            4,
            "AF_INET",
            "192.0.2.77",
            26,
            "192.0.2.64",
            "255.255.255.192",
            "198.51.100.1",
            32,
            "255.255.255.255",
        ),
        (6, "AF_INET6", "2001:db8:ffff::1", 36, "2001:db8:f000::", "ffff:ffff:f000::", "fd00::", 8, "ff00::"),
    ];
    let (mut statements, mut encoded) = (String::new(), Vec::new());
    for (version, family, source, length, network, mask, destination, destination_length, destination_mask) in
        families
    {
        for (protocol, name, destination_port) in
            [(6, "TCP", Some(4660)), (17, "UDP", None), (132, "SCTP", Some(0))]
        {
            let rule = QueueRule {
                is_ipv6: version == 6,
                protocol,
                source: Some((source.parse().unwrap(), length)),
                destination: Some((destination.parse().unwrap(), destination_length)),
                destination_port,
                ..rule(53, 4)
            };
            let command = Command::new(ioctl::ETHTOOL_SRXCLSRLINS, Filter::encode(&rule).unwrap().at(9));
            encoded.extend_from_slice(bytes_of(&command));
            let (port, port_mask) = destination_port.map_or((0, 0), |port| (port, 0xffff));
            statements += &format!(
                r#"{{
                static struct ethtool_rxnfc c = {{.cmd = ETHTOOL_SRXCLSRLINS}};
                struct ethtool_tcpip{version}_spec *value = (void *)&c.fs.h_u, *mask = (void *)&c.fs.m_u;
                c.fs.flow_type = {name}_V{version}_FLOW; c.fs.ring_cookie = 4; c.fs.location = 9;
                inet_pton({family}, "{network}", &value->ip{version}src);
                inet_pton({family}, "{mask}", &mask->ip{version}src);
                inet_pton({family}, "{destination}", &value->ip{version}dst);
                inet_pton({family}, "{destination_mask}", &mask->ip{version}dst);
                value->psrc = htons(53); mask->psrc = 0xffff; value->pdst = htons({port}); mask->pdst = {port_mask};
                fwrite(&c, sizeof c, 1, stdout);
                }}"#
            );
        }
    }
    assert_eq!(hex::encode(encoded), hex::encode(run_c(&statements)));
}

#[test]
fn a_veth_is_rejected_with_the_driver_error() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    enter_new().unwrap();
    run("ip", &["link", "add", "left", "type", "veth", "peer", "name", "right"]);
    assert_eq!(
        set("left", &[rule(53, 0)], &[]).unwrap_err().to_string(),
        "cannot program steering rule port-53 on left (driver veth): the driver answered \"Operation not supported \
         (os error 95)\"; it has no ntuple filters, so remove spec.steering or select another interface"
    );
    for missing in ["absent", "left:1", "a-name-that-is-too-long"] {
        assert!(set(missing, &[rule(53, 0)], &[]).unwrap_err().to_string().contains("No such device"));
    }
    for interface in ["left", "absent"] {
        assert!(set(interface, &[], &[3]).unwrap().is_empty());
    }

    // A veth cannot switch ntuple, so another feature shows the other two states.
    for (word, state) in [("on", Feature::On), ("off", Feature::Off)] {
        run("ethtool", &["-K", "left", "gro", word]);
        assert_eq!(Nic::open("left").unwrap().feature("rx-gro").unwrap(), state);
    }
}
