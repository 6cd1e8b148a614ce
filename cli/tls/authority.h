// Creates and verifies a cluster's X.509 certificates as PEM strings. A cluster has two certificate
// authorities (CAs), one for members and one for clients, so the key that signs client certificates cannot be
// used to impersonate a member. A URI in each certificate identifies the principal (base/principal.h). A
// gateway has a client certificate that also lists the hosts at which the gateway is reached.
//
// These functions do not access files and read the time only through OpenSSL. See tls_files.h for the file
// layout.
#pragma once

#include <string>
#include <vector>

#include "base/principal.h"
#include "base/result.h"

namespace raftd::cli {

inline constexpr int kCaValidityDays = 3650, kCertificateValidityDays = 365;

/// A certificate and its private key, both PEM-encoded.
struct KeyPair {
    std::string certificate, key;
};

/// Returns a human-readable certificate subject such as `demo member n1`, truncating long names. Programs
/// identify the principal by the URI instead.
std::string make_subject(const std::string& cluster, const std::string& role, const std::string& name);

/// Returns the URI that identifies `principal` in a certificate. Fails with bad_input if the URI would not
/// parse back to the same principal, as with an invalid client name.
Result<std::string> make_principal_uri(const Principal& principal);

/// Fails with bad_input unless each of `hosts` is a valid DNS name or IP address.
Result<void> check_hosts(const std::vector<std::string>& hosts);

/// Creates a self-signed CA that is valid for `days`. The CA cannot issue intermediate CAs. Returns
/// Errc::failed if OpenSSL reports an error.
Result<KeyPair> create_ca(const std::string& subject, int days = kCaValidityDays);
/// Issues a certificate for `principal`, signed by `ca`. The certificate expires after `days`, or together
/// with the CA if that is sooner. `hosts` lists the names and addresses of a gateway. `old_key` is a PEM
/// private key to reuse; if it is empty, a new key is generated.
///
/// Errors: bad_input if the principal, a host or the CA is invalid; failed if OpenSSL reports an error.
Result<KeyPair> issue_certificate(const KeyPair& ca, const Principal& principal, const std::string& subject, int days,
                                  const std::vector<std::string>& hosts = {}, const std::string& old_key = {});

/// Fails with bad_input if the certificate or the key cannot be parsed, or if they do not match. A crash
/// between writing the two files can cause a mismatch.
Result<void> check_key_pair(const KeyPair& pair);
/// Verifies that `pair` is currently valid, was issued to `principal` and is signed by the PEM certificate
/// `ca`. Otherwise, fails with bad_input and the reason.
Result<void> verify_certificate(const KeyPair& pair, const std::string& ca, const Principal& principal);

/// The identity and validity period read from a certificate.
struct CertificateInfo {
    std::string subject;
    std::string uri;                      // identifies the principal; empty for a CA
    std::vector<std::string> hosts = {};  // DNS names and IP addresses (gateways only)
    int64_t expires_at_s = 0;             // seconds since the Unix epoch
    int64_t remaining_s = 0;              // seconds until expiry; 0 or less if expired
    bool has_started = true;              // false if the certificate is not valid yet
    int64_t warning_period_s = 0;         // how long before its expiry the certificate needs a warning
    uint64_t key_id = 0;                  // see Principal::key_id
    /// Returns true if the certificate has expired or should have been renewed by now.
    bool expires_soon() const { return remaining_s <= warning_period_s; }
    /// Returns the number of days until expiry, rounded up, or 0 if the certificate has expired.
    int days_left() const { return remaining_s <= 0 ? 0 : static_cast<int>((remaining_s + 86'399) / 86'400); }
};
/// Returns the expiry time in RFC 3339 format, such as `2027-12-19T04:41:09Z`.
std::string format_expiry(const CertificateInfo& info);
/// Parses a PEM certificate without verifying its signature. Fails with bad_input if the text is malformed.
Result<CertificateInfo> parse_certificate_info(const std::string& certificate);
/// Returns the number of certificates in the PEM text `pem` that do not belong to a CA.
size_t count_leaf_certificates(const std::string& pem);

}  // namespace raftd::cli
