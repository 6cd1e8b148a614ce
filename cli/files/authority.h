// A cluster's own certificate authorities, as PEM texts: two of them, so that a key that signs clients can't
// make a member. A URI in each certificate says who it is for (lib/base/principal.h); that of a gate, which
// is a client of members, also has the hosts under which others reach it. No files, and no clock but
// OpenSSL's. Read next: tls_files.h, which knows what lies where.
#pragma once

#include <string>
#include <vector>

#include "base/principal.h"
#include "base/result.h"

namespace raftd::cli {

inline constexpr int kCaValidityDays = 3650, kCertificateValidityDays = 365;

/// A certificate and its key, both as PEM.
struct KeyPair {
    std::string certificate, key;
};

/// `demo member n1`: for people who look at a certificate; programs go by the URI. Long names are cut.
std::string make_subject(const std::string& cluster, const std::string& role, const std::string& name);

/// uri_of() that can be read back. Errors: bad_input (a client's name can't stand there).
Result<std::string> make_principal_uri(const Principal& principal);

/// Names and addresses of a gate, for issue_certificate(). Errors: bad_input.
Result<void> check_hosts(const std::vector<std::string>& hosts);

/// A self-signed authority; the certificates that it signs can't sign others. Errors: failed (OpenSSL
/// refused).
Result<KeyPair> create_ca(const std::string& subject, int days = kCaValidityDays);
/// It expires after `days`, or with its authority if that is sooner. `hosts`: of a gate. `old_key`: the key
/// to keep, in PEM; empty: a new one. Errors: bad_input (`who` can't be written as a URI, or the authority
/// isn't one), failed.
Result<KeyPair> issue_certificate(const KeyPair& ca, const Principal& principal, const std::string& subject,
                                  int days, const std::vector<std::string>& hosts = {},
                                  const std::string& old_key = {});

/// Errors: bad_input (the key can't be read, or is of another certificate, as after a crash between the two).
Result<void> check_key_pair(const KeyPair& pair);
/// Whether `pair` serves `who` now, where `authority` is trusted. Errors: bad_input, with the reason.
Result<void> verify_certificate(const KeyPair& pair, const std::string& ca, const Principal& principal);

/// What a certificate says of itself.
struct CertificateInfo {
    std::string subject;
    std::string uri;                      // empty: an authority
    std::vector<std::string> hosts = {};  // of a gate
    int64_t expires_at_s = 0;             // since 1970
    int64_t remaining_s = 0;              // from now on; 0 or less: it has expired
    bool has_started = true;              // to be valid
    bool ends_soon() const { return remaining_s < 30 * 86'400; }
    int days_left() const {
        return remaining_s <= 0 ? 0 : static_cast<int>((remaining_s + 86'399) / 86'400);
    }  // begun ones too
};
/// `2027-12-19T04:41:09Z`
std::string format_expiry(const CertificateInfo& info);
/// Errors: bad_input.
Result<CertificateInfo> parse_certificate_info(const std::string& certificate);

}  // namespace raftd::cli
