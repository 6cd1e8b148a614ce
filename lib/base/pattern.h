// Patterns, which select topics by name for retention rules and for reads (docs/guides/topics.md). A pattern is an
// exact name, or a prefix followed by `*`. Patterns are plain values that can be used on any thread.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"

namespace raftd {

/// A valid pattern.
class Pattern {
public:
    /// Parses `text`. Fails with `bad_input` if it is empty, has a `*` anywhere but at the end, or cannot match any
    /// topic name. Reads and cursors write the exact name NAME as `NAME@*`, which gives the same pattern.
    static Result<Pattern> parse(std::string_view text);

    const std::string& text() const { return text_; }
    /// Returns true if the pattern ends with `*`.
    bool is_prefix() const { return text_.back() == '*'; }
    /// Returns the pattern without its `*`. Every name that the pattern covers starts with the result.
    std::string_view literal() const { return std::string_view(text_).substr(0, text_.size() - is_prefix()); }
    /// Returns true if the pattern applies to the topic `name`. An exact name also covers its partitions, `NAME:1`,
    /// `NAME:2` and so on.
    bool covers(std::string_view name) const;
    /// Returns a positive number that is higher for the more specific of two patterns that cover the same name. A
    /// longer literal() is more specific, and an exact name is more specific than a prefix of the same length.
    uint32_t specificity() const { return static_cast<uint32_t>(2 * literal().size()) + (is_prefix() ? 1 : 2); }
    /// Returns the pattern that covers `name` and has the given specificity(). Requires that such a pattern exists.
    static Pattern covering(std::string_view name, uint32_t specificity);
    auto operator<=>(const Pattern&) const = default;

private:
    explicit Pattern(std::string text) : text_(std::move(text)) {}

    std::string text_;
};

}  // namespace raftd
