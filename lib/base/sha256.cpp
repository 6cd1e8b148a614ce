#include "base/sha256.h"

#include <openssl/evp.h>

#include "base/check.h"
#include "base/text.h"

namespace raftd {
namespace {

/// With EVP_sha256(), OpenSSL would look up the algorithm for each hash, which takes longer than a short hash.
const EVP_MD* sha256_algorithm() {
    static const EVP_MD* const algorithm = EVP_MD_fetch(nullptr, "SHA256", nullptr);
    return algorithm;
}

}  // namespace

Sha256 sha256_of(ByteView bytes) {
    Sha256 hash;
    CHECK_EQ(EVP_Digest(bytes.data(), bytes.size(), reinterpret_cast<unsigned char*>(hash.data()), nullptr,
                        sha256_algorithm(), nullptr),
             1);
    return hash;
}

std::string to_hex(const Sha256& hash) {
    std::string text;
    text.reserve(2 * hash.size());
    for (const std::byte byte : hash) append_hex(text, "", static_cast<unsigned char>(byte));
    return text;
}

struct Sha256Hasher::Context {
    EVP_MD_CTX* md = EVP_MD_CTX_new();
    Context() { reset(); }
    ~Context() { EVP_MD_CTX_free(md); }
    void reset() const { CHECK_EQ(EVP_DigestInit_ex(md, sha256_algorithm(), nullptr), 1); }
};

Sha256Hasher::Sha256Hasher() : context_(std::make_unique<Context>()) {}
Sha256Hasher::~Sha256Hasher() = default;
Sha256Hasher::Sha256Hasher(Sha256Hasher&&) noexcept = default;
Sha256Hasher& Sha256Hasher::operator=(Sha256Hasher&&) noexcept = default;

void Sha256Hasher::add(ByteView bytes) { CHECK_EQ(EVP_DigestUpdate(context_->md, bytes.data(), bytes.size()), 1); }

Sha256 Sha256Hasher::finish() {
    Sha256 sum;
    unsigned bytes = 0;
    CHECK_EQ(EVP_DigestFinal_ex(context_->md, reinterpret_cast<unsigned char*>(sum.data()), &bytes), 1);
    CHECK_EQ(bytes, sum.size());
    context_->reset();
    return sum;
}

}  // namespace raftd
