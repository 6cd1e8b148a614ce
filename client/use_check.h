// Detects uses of a Client that could report a false outcome: overlapping calls (from two threads, a callback
// or a signal handler), and calls in a forked child. Such a use aborts the process with a message.
#pragma once

#include <atomic>
#include <cstdint>

namespace raftd::client {

class UseCheck {
public:
    /// Marks the client as in use for the lifetime of this object.
    class [[nodiscard]] Scope {
    public:
        explicit Scope(UseCheck& check);
        ~Scope() { check_.is_in_use_.store(false, std::memory_order_release); }
        Scope(const Scope&) = delete;
        Scope& operator=(const Scope&) = delete;

    private:
        UseCheck& check_;
    };

    UseCheck();
    /// Begins a call. Aborts if another call is in progress or if is_inherited() is true.
    Scope enter() { return Scope(*this); }
    /// Returns true if this process was forked after the client was created.
    bool is_inherited() const;

private:
    const uint64_t forks_at_creation_;
    std::atomic<bool> is_in_use_ = false;
};

}  // namespace raftd::client
