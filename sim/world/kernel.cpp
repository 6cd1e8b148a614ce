#include "sim/world/kernel.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::sim {

void EventQueue::push(const ScheduledEvent& item) {
    size_t at = heap_.size();
    heap_.push_back(item);
    while (at > 0) {
        size_t parent = (at - 1) / 4;
        if (!is_earlier(item, heap_[parent])) break;
        heap_[at] = heap_[parent];
        at = parent;
    }
    heap_[at] = item;
}

ScheduledEvent EventQueue::pop() {
    ScheduledEvent first = heap_.front();
    ScheduledEvent last = heap_.back();
    heap_.pop_back();
    size_t count = heap_.size(), at = 0;
    if (count == 0) return first;

    // Move the former last event down from the root until none of its children is earlier.
    for (;;) {
        size_t child = at * 4 + 1;
        if (child >= count) break;
        size_t end = std::min(child + 4, count), least = child;
        for (size_t i = child + 1; i < end; ++i)
            if (is_earlier(heap_[i], heap_[least])) least = i;
        if (!is_earlier(heap_[least], last)) break;
        heap_[at] = heap_[least];
        at = least;
    }
    heap_[at] = last;
    return first;
}

uint32_t Kernel::add_actor(Actor* actor) {
    actors_.push_back(actor);
    return static_cast<uint32_t>(actors_.size() - 1);
}

void Kernel::schedule(Instant at, uint32_t actor, uint32_t kind, uint64_t data) {
    queue_.push({std::max(at, now_).ns, ++sequence_, data, actor, kind});
}

bool Kernel::step() {
    if (queue_.empty()) return false;
    ScheduledEvent next = queue_.pop();
    CHECK_GE(next.at, now_.ns);
    now_ = Instant{next.at};

    Actor* actor = actors_[next.actor];
    if (actor == nullptr) return true;

    ++event_count_;
    add_to_hash(static_cast<uint64_t>(next.at));
    add_to_hash(uint64_t{next.actor} << 32 | next.kind);
    actor->fire(next.kind, next.data);
    return true;
}

void Kernel::run_until(Instant until) {
    while (!queue_.empty() && queue_.top().at <= until.ns) step();
    now_ = std::max(now_, until);
}

}  // namespace raftd::sim
