#include "gateway/backend/signer.h"

#include <charconv>

#include "base/format.h"
#include "base/uuid.h"
#include "conf/tokens.h"

namespace raftd::gateway {
namespace {

constexpr size_t kSignatureDigits = 24;

std::string key_subject(uint64_t producer) { return "key " + std::to_string(producer); }

std::string receipt_subject(uint64_t producer, std::string_view numbers) {
    return fmt::format("receipt {}{}", producer, numbers);
}

/// Removes a dot and a number from the front of `text` and returns the number.
uint64_t pop_number(std::string_view& text) {
    uint64_t number = 0;
    if (text.empty()) return number;
    const char* end = std::from_chars(text.data() + 1, text.data() + text.size(), number).ptr;
    text.remove_prefix(static_cast<size_t>(end - text.data()));
    return number;
}

}  // namespace

std::string short_cluster_id(const ClusterId& cluster) { return to_hex(cluster).substr(0, 8); }

Signer::Signer(const ClusterId& cluster, uint64_t genesis, std::string secret)
    : prefix_(short_cluster_id(cluster) + "-"),
      secret_(std::move(secret)),
      identity_(to_hex(cluster) + to_hex(genesis)) {}

std::string Signer::sign(const std::string& subject) const {
    // Truncating the SHA-256 digest prevents length extension.
    return prefix_ + conf::hash_token(secret_ + identity_ + subject).substr(0, kSignatureDigits);
}

std::optional<HttpError> Signer::check_cluster(std::string_view parameter, std::string_view value) const {
    if (value.starts_with(prefix_)) return std::nullopt;
    return HttpError{
        409, error(Errc::conflict, Reason::wrong_cluster,
                   fmt::format("`{}` is malformed or was issued by a different cluster", parameter),
                   "if this cluster was restored from a backup, check which records it contains and start over")};
}

std::optional<HttpError> Signer::verify(std::string_view parameter, const std::string& subject,
                                        std::string_view signature) const {
    if (auto http_error = check_cluster(parameter, signature)) return http_error;

    const std::string expected = sign(subject);
    bool differs = expected.size() != signature.size();
    // Compare in constant time, so that the duration does not reveal any digits.
    for (size_t i = 0; i < expected.size() && i < signature.size(); ++i) differs |= expected[i] != signature[i];

    if (!differs) return std::nullopt;
    HttpError denial{403, error(Errc::denied, fmt::format("`{}` was not issued for this producer", parameter))};
    denial.string_fields.emplace_back("parameter", parameter);
    return denial;
}

std::string Signer::make_key(uint64_t producer) const { return sign(key_subject(producer)); }

std::optional<HttpError> Signer::check_key(uint64_t producer, std::string_view key) const {
    return verify("key", key_subject(producer), key);
}

std::string Signer::encode(const Receipt& receipt) const {
    std::string numbers = "." + std::to_string(receipt.committed);
    for (const Receipt::Batch& batch : receipt.unknown)
        numbers += fmt::format(".{}.{}.{}", batch.sequence, batch.count, batch.offset);
    return sign(receipt_subject(receipt.producer, numbers)) + numbers;
}

std::optional<HttpError> Signer::decode(uint64_t producer, std::string_view text, Receipt& into) const {
    const std::string_view signature = text.substr(0, text.find('.'));
    text.remove_prefix(signature.size());
    if (auto http_error = verify("receipt", receipt_subject(producer, text), signature)) return http_error;

    into = {producer, pop_number(text), {}};
    while (!text.empty()) into.unknown.push_back({pop_number(text), pop_number(text), pop_number(text)});
    return std::nullopt;
}

}  // namespace raftd::gateway
