#include "kv/store.h"

namespace kv {
namespace {

constexpr int kFormat = 1;  // checkpoint format version

Json ok_response(const Json& value) { return {{"ok", true}, {"value", value}}; }

}  // namespace

Json Store::get(const std::string& key) const {
    auto it = values_.find(key);
    return ok_response(it == values_.end() ? Json() : it->second);
}

Json Store::apply(const Command& command) {
    switch (command.op) {
        case Command::Op::get: return get(command.key);
        case Command::Op::del: values_.erase(command.key); return ok_response(nullptr);
        case Command::Op::set: break;
        case Command::Op::cas:
            auto it = values_.find(command.key);
            if ((it == values_.end() ? Json() : it->second) != command.expected) return {{"ok", false}};
            break;
    }

    values_[command.key] = command.value;
    return ok_response(command.value);
}

std::string Store::save() const { return Json{{"format", kFormat}, {"values", values_}}.dump(); }

raftd::Result<Store> Store::load(std::string_view text) {
    try {
        const Json saved = Json::parse(text);
        if (saved.at("format") != kFormat)
            return raftd::error(raftd::Errc::too_new, "the checkpoint has an unsupported format");
        Store store;
        store.values_ = saved.at("values").get<std::map<std::string, Json>>();
        return store;
    } catch (const Json::exception&) {
        return raftd::error(raftd::Errc::damaged, "the newest checkpoint is not a valid kvd checkpoint");
    }
}

}  // namespace kv
