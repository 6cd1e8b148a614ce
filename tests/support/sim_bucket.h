// A bucket in memory that can be as weak as backup/bucket.h allows: a call that fails may have processed any of its
// objects or may process them much later, and a listing may be outdated, incomplete and unsorted.
// It can also acknowledge an upload that it has discarded or corrupted.
#pragma once

#include <map>
#include <set>

#include "backup/bucket.h"
#include "base/random.h"

namespace raftd::sim {

class SimBucket final : public backup::Bucket {
public:
    using Objects = std::map<std::string, std::string>;  // This maps the name of each object to its content.
    /// Counts the requests that a real server would receive if it could not delete several objects in one request.
    struct Counts {
        uint64_t puts = 0, gets = 0, lists = 0, deletes = 0;
        uint64_t written_bytes = 0, read_bytes = 0, listed_objects = 0;
        uint64_t total() const { return puts + gets + lists + deletes; }
    };

    explicit SimBucket(Objects& objects, uint64_t seed = 0) : objects_(objects), random_(seed) {}

    double failure_chance = 0;  // A call fails with this probability.
    double late_chance = 0;     // A change in a failed call waits for apply_late_change() with this probability.
    double omit_chance = 0;     // A listing omits objects with this probability.
    double discard_chance = 0;  // An upload has no effect with this probability.
    double garble_chance = 0;   // An upload is stored with a flipped bit with this probability.
    bool is_sorted = true;      // Otherwise, listings have a random order.
    /// A call that would store or delete an object fails with denied if this function returns true.
    std::function<bool(const std::string& name, bool is_upload)> denies = [](const std::string&, bool) {
        return false;
    };
    /// A deletion fails this many times as often as other calls.
    double deletion_failure_factor = 1;
    /// The bucket calls this function before and after each call takes effect.
    std::function<void()> interfere = [] {};
    /// The bucket calls this function after it has stored or deleted an object.
    std::function<void(const std::string& name, bool is_late)> on_changed = [](const std::string&, bool) {};
    /// The objects with these names are listed as GLACIER and cannot be read, until an upload replaces them.
    std::set<std::string> cold;
    Counts counts;

    /// Applies a random change of an earlier call that has failed. Returns false if there is none.
    bool apply_late_change() {
        if (late_.empty()) return false;
        std::swap(late_[random_.below(late_.size())], late_.back());
        apply(late_.back(), true);
        late_.pop_back();
        return true;
    }

    const std::string& location() const override { return location_; }
    Result<void> put(std::span<const Upload> objects) override {
        std::vector<Change> changes;
        counts.puts += objects.size();
        for (Upload object : objects) {
            if (denies(object.name, true)) return error(Errc::denied, "the upload was denied");
            counts.written_bytes += object.content.size();
            if (random_.chance(garble_chance)) object.content[random_.below(object.content.size())] ^= 1;
            if (!random_.chance(discard_chance)) changes.emplace_back(object.name, object.content);
        }
        return change(std::move(changes), failure_chance);
    }
    Result<void> remove(std::span<const std::string> names) override {
        std::vector<Change> changes;
        for (const std::string& name : names) {
            if (denies(name, false)) return error(Errc::denied, "the deletion was denied");
            changes.emplace_back(name, std::nullopt);
        }
        counts.deletes += changes.size();
        return change(std::move(changes), failure_chance * deletion_failure_factor);
    }
    Result<std::vector<std::optional<std::string>>> get(std::span<const backup::ObjectInfo> objects) override {
        counts.gets += objects.size();
        interfere();
        for (const backup::ObjectInfo& object : objects)
            if (cold.contains(object.name)) return error(Errc::denied, "the object is in the storage class GLACIER");
        std::vector<std::optional<std::string>> contents(objects.size());
        for (size_t i = 0; i < objects.size(); ++i)
            if (const auto found = objects_.find(objects[i].name); found != objects_.end())
                contents[i] = found->second.substr(0, objects[i].bytes);
        for (const auto& content : contents) counts.read_bytes += content ? content->size() : 0;
        TRY_VOID(respond(random_.chance(failure_chance)));
        return contents;
    }
    Result<void> list(std::string_view directory, std::string_view after,
                      const std::function<bool(backup::ObjectInfo)>& visit) override {
        interfere();
        const double omitted_share = random_.chance(omit_chance) ? 1.0 / static_cast<double>(random_.between(1, 8)) : 0;
        std::vector<backup::ObjectInfo> listed;
        for (auto each = objects_.upper_bound(std::string(directory).append(after));
             each != objects_.end() && each->first.starts_with(directory); ++each)
            if (!random_.chance(omitted_share))
                listed.push_back({each->first, each->second.size(), cold.contains(each->first) ? "GLACIER" : ""});
        for (size_t i = listed.size(); !is_sorted && i > 1; --i) std::swap(listed[i - 1], listed[random_.below(i)]);
        ++counts.lists;
        TRY_VOID(respond(random_.chance(failure_chance)));
        for (size_t i = 0; i < listed.size() && visit(listed[i]); ++i) {
            ++counts.listed_objects;
            counts.lists += i % kPageSize == kPageSize - 1;
        }
        return {};
    }

private:
    static constexpr size_t kPageSize = 1000;
    using Change = std::pair<std::string, std::optional<std::string>>;  // The content is unset for a deletion.

    Result<void> change(std::vector<Change> changes, double chance_to_fail) {
        interfere();
        const bool fails = random_.chance(chance_to_fail);
        for (Change& each : changes)
            if (fails && random_.chance(late_chance))
                late_.push_back(std::move(each));
            else if (!fails || random_.chance(0.5))
                apply(each, false);
        return respond(fails);
    }
    void apply(const Change& change, bool is_late) {
        cold.erase(change.first);
        if (change.second)
            objects_[change.first] = *change.second;
        else if (objects_.erase(change.first) == 0)
            return;
        on_changed(change.first, is_late);
    }
    Result<void> respond(bool fails) {
        interfere();
        if (fails) return error(Errc::unavailable, "the request has timed out");
        return {};
    }

    Objects& objects_;
    Random random_;
    std::vector<Change> late_;
    const std::string location_ = "s3://simulated";
};

}  // namespace raftd::sim
