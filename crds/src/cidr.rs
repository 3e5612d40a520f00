//! Prefixes and addresses as text, with the schemas that reject invalid ones. `sluice-admit` parses them.

use crate::text::text_type;

text_type! {
    /// An IPv4 or IPv6 prefix, `192.0.2.0/24` or `2001:db8::/32`, with no host bits set. A bare address is a /32 or /128.
    Cidr, {
        "type": "string",
        "maxLength": 43,
        "x-kubernetes-validations": [{
            "rule": "isCIDR(self) || isIP(self)",
            "messageExpression": "'\"' + self + '\" is not a prefix: write an address and a length, such as 192.0.2.0/24'"
        }, {
            "rule": "!isCIDR(self) || cidr(self).masked() == cidr(self)",
            "messageExpression": "'\"%s\" has host bits set: write %s'.format([self, \
                string(cidr(self).masked())])"
        }]
    }
}

text_type! {
    /// A prefix, an address, or the name of an XdpAddressSet.
    PrefixOrSet, {
        "type": "string",
        "maxLength": 63,
        "x-kubernetes-validations": [{
            "rule": "isCIDR(self) || isIP(self) \
                || (self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$') && self.matches('[a-z]'))",
            "messageExpression": "'\"' + self + '\" is not a prefix: write an address and a length, such as \
                 192.0.2.0/24, or the name of a set'"
        }, {
            "rule": "!isCIDR(self) || cidr(self).masked() == cidr(self)",
            "messageExpression": "'\"%s\" has host bits set: write %s'.format([self, \
                string(cidr(self).masked())])"
        }]
    }
}

text_type! {
    /// The address of a router, in canonical form (RFC 5952). An IPv4 address may be link-local.
    RouterAddress, {
        "type": "string",
        "maxLength": 39,
        "x-kubernetes-validations": [{
            "rule": "isIP(self)",
            "messageExpression": "'\"' + self + '\" is not an IP address: write one such as 203.0.113.10 or 2001:db8::10'"
        }, {
            "rule": "!isIP(self) || ip.isCanonical(self)",
            "messageExpression": "'\"%s\" is not in canonical form: write %s'.format([self, \
                string(ip(self))])"
        }, {
            "rule": "!isIP(self) || ip(self).isGlobalUnicast() || self.startsWith('169.254.')",
            "messageExpression": "'\"' + self + '\" is a loopback, IPv6 link-local, multicast or unspecified \
                address: write a unicast address'"
        }]
    }
}

text_type! {
    /// An IPv4 or IPv6 address in canonical form (RFC 5952).
    IpAddress, {
        "type": "string",
        "maxLength": 39,
        "x-kubernetes-validations": [{
            "rule": "isIP(self)",
            "messageExpression": "'\"' + self + '\" is not an IP address: write one such as 203.0.113.10 or 2001:db8::10'"
        }, {
            "rule": "!isIP(self) || ip.isCanonical(self)",
            "messageExpression": "'\"%s\" is not in canonical form: write %s'.format([self, \
                string(ip(self))])"
        }, {
            "rule": "!isIP(self) || ip(self).isGlobalUnicast()",
            "messageExpression": "'\"' + self + '\" is a loopback, link-local, multicast or unspecified \
                address: write a unicast address'"
        }]
    }
}
