// Certificates of every kind, right and wrong, for tests of which connections are accepted.
#pragma once

#include <openssl/evp.h>
#include <openssl/x509.h>

#include <memory>
#include <string>

namespace raftd {

struct CertificateSpec {
    std::string uri;  // "": none
    std::string usage = "serverAuth,clientAuth";
    long not_before_s = -3600, not_after_s = 3600;  // from now
    bool is_ca = false;                             // may sign others
    std::string second_uri{};
};

class TestCertificate {
public:
    /// Signed by `issuer`, or by itself.
    explicit TestCertificate(const CertificateSpec& spec, const TestCertificate* issuer = nullptr);
    void write(const std::string& certificate_file, const std::string& key_file = {}) const;

private:
    std::shared_ptr<EVP_PKEY> key_;
    std::shared_ptr<X509> certificate_;
};

}  // namespace raftd
