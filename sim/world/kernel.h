// Virtual time: the queue of everything that is going to happen, in order of time and then of request. All
// that the simulator does is a `fire` out of this queue, so the same seed gives the same run; `hash` proves
// it.
#pragma once

#include <cstddef>
#include <vector>

#include "base/instant.h"
#include "base/random.h"

namespace raftd::sim {

/// Something that happens to an actor. What `kind` and `data` mean is the actor's own business.
struct ScheduledEvent {
    int64_t at;
    uint64_t sequence;
    uint64_t data;
    uint32_t actor;
    uint32_t kind;
};
static_assert(sizeof(ScheduledEvent) == 32);

/// A 4-ary heap: half the depth of a binary one, and the four children of a node share two cache lines.
class EventQueue {
public:
    void push(const ScheduledEvent& item);
    /// Requires: not empty.
    ScheduledEvent pop();
    const ScheduledEvent& top() const { return heap_.front(); }
    bool empty() const { return heap_.empty(); }

private:
    static bool is_earlier(const ScheduledEvent& a, const ScheduledEvent& b) {
        return a.at != b.at ? a.at < b.at : a.sequence < b.sequence;
    }
    std::vector<ScheduledEvent> heap_;
};

class Actor {
public:
    virtual ~Actor() = default;
    virtual void fire(uint32_t kind, uint64_t data) = 0;
};

class Kernel {
public:
    explicit Kernel(uint64_t seed) : random(seed) {}

    /// Numbers are never used again, so a request of an actor that is gone goes nowhere.
    uint32_t add_actor(Actor* actor);
    void remove_actor(uint32_t actor) { actors_[actor] = nullptr; }
    void schedule(Instant at, uint32_t actor, uint32_t kind, uint64_t data);
    void schedule_in(Duration wait, uint32_t actor, uint32_t kind, uint64_t data) {
        schedule(now_ + wait, actor, kind, data);
    }
    /// Fires the next occurrence; false when there is none.
    bool step();
    /// Fires all that happens until then; the time is then `until`.
    void run_until(Instant until);
    Instant next_at() const { return queue_.empty() ? kNever : Instant{queue_.top().at}; }

    Instant now() const { return now_; }
    uint64_t event_count() const { return event_count_; }
    /// Mixes a fact of the run into its hash.
    void add_to_hash(uint64_t value) { hash_ = (hash_ ^ value) * 0x9e3779b97f4a7c15u, hash_ ^= hash_ >> 29; }
    uint64_t hash() const { return hash_; }

    Random random;  // for decisions of the world; parts that draw much take a split

private:
    EventQueue queue_;
    std::vector<Actor*> actors_;
    Instant now_{1'000'000'000};
    uint64_t sequence_ = 0, event_count_ = 0, hash_ = 0;
};

}  // namespace raftd::sim
