// Sends every native, HTTP and Kafka request with limited credentials (P9). Without this test, a handler that forgets a
// check would let one tenant read or change the data of another.
//
// The tenant `shop` aims each probe at the objects of `bank`, at objects of `void` that do not exist, and at its own.
// A probe states only which grants it needs; GrantsMatrix::run_cell() derives the rest. Each test fails if its protocol
// has a request without a probe.
#include "tests/simulated/cluster/grants_fixture.h"

namespace raftd::gateway::kafka {
namespace {

/// What a probe needs in order to succeed.
enum Need : unsigned {
    kRead = 1 << 0,
    kAppend = 1 << 1,
    kAdmin = 1 << 2,
    kCursor = 1 << 3,
    kTopicGrant = 1 << 4,   // read, append or admin
    kReadOrAdmin = 1 << 5,  // either of the two
    kUnlimited = 1 << 6,    // no grant suffices
    kStar = 1 << 7,         // the grants must have the pattern `*`
    kOwner = 1 << 8,        // even `*` does not help: a producer, or an ID that must match a name of `shop`
    kAnyTenant = 1 << 9,    // the request has no names, or each client has its own namespace for them
    kOrMissing = 1 << 10,   // the refusal may claim that the object does not exist
};

struct Credential {
    unsigned actions;
    bool is_star;

    std::string text() const {
        std::vector<std::string> grants;
        for (const auto& [action, name] :
             {std::pair{kRead, "read"}, {kAppend, "append"}, {kAdmin, "admin"}, {kCursor, "cursor"}})
            if ((actions & action) != 0) grants.push_back(fmt::format("{}:{}*", name, is_star ? "" : "shop."));
        return fmt::format("{}", fmt::join(grants, "+"));
    }
    /// Deliberately does not use has_permission().
    bool meets(unsigned needs, bool is_own) const {
        const auto has_one_of = [&](Need need, unsigned any) { return (needs & need) == 0 || (actions & any) != 0; };
        const bool covers = is_own || (needs & kAnyTenant) != 0 || (is_star && (needs & kOwner) == 0);
        return (needs & kUnlimited) == 0 && (needs & kAllActions & ~actions) == 0 && covers &&
               has_one_of(kTopicGrant, kRead | kAppend | kAdmin) && has_one_of(kReadOrAdmin, kRead | kAdmin) &&
               (is_star || (needs & kStar) == 0);
    }
    static constexpr unsigned kAllActions = kRead | kAppend | kAdmin | kCursor;
};

/// The objects of one tenant. Its topic is `NAME.t` and contains `NAME.record`. Its cursors are `NAME.c` on that topic
/// and on the topic `shop.shared`, and `NAME.cp` on the pattern `NAME.*`. Its producer is `NAME.p`. It has an active
/// group, and the group `NAME.g` that has only offsets.
struct Tenant {
    std::string name;
    uint64_t topic_id = 0, shared_id = 0, producer_id = 0, sequence = 1;
    uint32_t epoch = 1;
    std::string key = "none";
    MemberIdentity member = {};

    std::string topic() const { return name + ".t"; }
    std::string idle_group() const { return name + ".g"; }
    /// Replaces the placeholders in `text`. `@` stands for the tenant's name.
    std::string fill(std::string text) const {
        for (const auto& [placeholder, value] : {std::pair<std::string, std::string>{"@", name},
                                                 {"$topic", std::to_string(topic_id)},
                                                 {"$shared", std::to_string(shared_id)},
                                                 {"$producer", std::to_string(producer_id)},
                                                 {"$epoch", std::to_string(epoch)},
                                                 {"$sequence", std::to_string(sequence)},
                                                 {"$key", key}})
            text = replace_all(std::move(text), placeholder, value);
        return text;
    }
    static std::string replace_all(std::string text, const std::string& from, const std::string& to) {
        for (size_t at = text.find(from); at != std::string::npos; at = text.find(from, at + to.size()))
            text.replace(at, from.size(), to);
        return text;
    }
};

enum class Verdict : uint8_t { succeeded, denied, missing, failed };
struct Exchanged {
    Verdict verdict;
    std::string request, response;
};

struct Probe {
    std::string request;  // identifies the row in the protocol's table
    unsigned needs;
    std::string shows;  // if not empty, a response without this text counts as a refusal
    std::function<Exchanged(const Tenant&)> send;
};

/// A probe that can be written as text.
struct TextProbe {
    unsigned needs;
    const char* request;
    const char* shows = "";
};

const TextProbe kNativeProbes[] = {
    {kAnyTenant, "ping {}"},
    {kAnyTenant, "status {}"},
    {kUnlimited, "status { with_metrics: true }"},
    {kAppend | kAnyTenant, "open_producer {}"},
    {kAppend | kAnyTenant, "open_producer { name: '@.p' }"},
    {kAppend | kOwner | kOrMissing, "open_producer { id: $producer }"},
    {kAppend | kOwner | kOrMissing, "open_producer { id: $producer epoch: $epoch }"},
    {kAppend | kOwner | kOrMissing, "open_producer { id: $producer epoch: 9999 }"},
    {kUnlimited, "open_producer { name: 'p' is_proxied: true initial_records: 0 }"},
    {kUnlimited, "open_producer { name: 'bank.p' } caller: 'bank.u' caller_permissions: 'append:*'"},
    {kAppend | kOwner | kOrMissing, "close_producer { id: $producer epoch: $epoch }"},
    {kAppend | kOwner, "query_producer { id: $producer sequence: 1 }", "@.p"},
    {kAppend | kOwner, "query_producer { id: $producer } caller: 'bank.u'", "@.p"},
    {kAppend | kAnyTenant, "query_producer { name: '@.p' }"},
    {kAppend, "create_topics { names: '@.t' }", "@.t"},
    {kAppend, "create_topics { names: '@.t' settings { retention_ms: 1000 } }", "@.t"},
    {kAppend, "create_topics { names: ['shop.shared', '@.u', '@.u:1'] creates_partitions: true }"},
    {kAdmin, "delete_topics { topics { id: $topic } }", "@.t"},
    {kAdmin, "delete_topics { topics { id: $topic name: 'shop.t' } }", "@.t"},
    {kTopicGrant, "get_topics {}", "@.t"},
    {kTopicGrant, "get_topics { prefix: '@.' after: '@.sz' limit: 1 }", "@.t"},
    {kTopicGrant, "get_topics { names: ['shop.shared', '@.t'] with_partitions: true }", "@.t"},
    {kTopicGrant | kAnyTenant, "get_topics { names: 'shop.nearby' }"},
    {kAdmin | kOrMissing, "trim_topic { topic: $topic before: 2 }"},
    {kAdmin | kOrMissing, "change_settings { topic: $topic settings { tombstone_ms: 1000 } }"},
    {kRead | kAnyTenant, "retention {}"},
    {kUnlimited, "retention { with_rules: true }"},
    {kCursor | kRead, "cursors {}", "@.c"},
    {kCursor | kRead | kOrMissing, "cursors { topic: $shared }", "@.c"},
    {kCursor | kRead | kOrMissing, "cursors { topic: $topic }", "@.c"},
    {kCursor | kRead, "cursors { name: '@.cp' }", "@.*"},
    {kCursor | kRead, "cursors { name: '@.c' in_all_topics: true }", "@.t"},
    {kCursor | kRead | kAnyTenant, "cursors { name: 'shop.c' in_all_topics: true }", "shop.t"},
    {kCursor | kRead, "cursors { of_groups: true }", "kafka/@.g"},
    {kCursor | kRead, "cursors { name: 'kafka/@.g' in_all_topics: true of_groups: true }", "@.t"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: 'shop.c' topic: $topic lsn: 2 }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: '@.c' topic: $shared lsn: 2 op: ADVANCE }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: '@.c' topic: $shared op: REMOVE }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: 'kafka/@.g' topic: $shared op: REMOVE }"},
    {kCursor | kRead, "change_cursor { name: 'shop.cp' pattern: '@.*' lsn: 2 }"},
    {kCursor | kRead, "change_cursor { name: '@.cp' pattern: 'shop.*' lsn: 2 }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: '@.cp' op: REMOVE }"},
    {kCursor | kRead | kStar | kAnyTenant, "change_cursor { name: 'shop.wide' pattern: 'shop*' lsn: 1 }"},
    {kUnlimited, "change_cursor { name: 'shop.new' lsn: 1 }"},
    {kUnlimited, "change_cursor { name: 'shop.log' op: REMOVE }"},
    {kUnlimited, "change_cursor { name: 'shop.log' pattern: 'shop.*' lsn: 1 }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: '@.c' topic: $shared lsn: 2 expected_lsn: 1 }"},
    {kCursor | kRead | kOrMissing, "change_cursor { name: 'shop.c' topic: $topic lsn: 2 expected_lsn: 1 }"},
    {kUnlimited, "commit_offsets { name: 'kafka/shop.g' cursors { topic: $shared lsn: 1 } }"},
    {kUnlimited, "trim { before: 2 }"},
    {kUnlimited, "trim { before: 2 } caller: 'shop' caller_permissions: 'admin'"},
    {kUnlimited, "change_retention { records: 1 }"},
    {kUnlimited, "change_rule { pattern: 'shop.*' age_ms: 1000 }"},
    {kUnlimited, "erase {}"},
    {kUnlimited, "times {}"},
    {kUnlimited, "events {}"},
    {kUnlimited, "dump {}"},
    {kUnlimited, "fault {}"},
    {kUnlimited, "list_members {}"},
    {kUnlimited, "genesis {}"},
    {kUnlimited, "change_members {}"},
    {kUnlimited, "transfer_leader {}"},
    {kUnlimited, "features {}"},
    {kUnlimited, "raise_feature {}"},
    {kUnlimited, "checkpoints {}"},
    {kUnlimited, "put_checkpoint {}"},
    {kUnlimited, "delete_checkpoint {}"},
    {kUnlimited, "gateway_heartbeat {}"},
    {kUnlimited, "store_groups {}"},
    {kUnlimited, "tokens {}"},
    {kUnlimited, "change_tokens { revoke: 'bank.u' }"},
    {kUnlimited, "take_snapshot {}"},
    {kUnlimited, "snapshots {}"},
    {kUnlimited, "chain { lsn: 1 }"},
    {kUnlimited, "verify {}"},
    {kUnlimited, "begin_backup {}"},
    {kUnlimited, "list_backup {}"},
    {kUnlimited, "read_backup {}"},
    {kUnlimited, "end_backup {}"},
    {kUnlimited, "read_entries {}"},
};

const TextProbe kHttpProbes[] = {
    {kUnlimited, "POST /v1/records"},
    {kAppend, "POST /v1/records?topic=@.t"},
    {kAppend | kOwner | kOrMissing, "POST /v1/records?topic=shop.t&topic_id=$topic"},
    {kAppend | kOwner,
     "POST /v1/records?topic=shop.shared&producer=$producer&key=$key&epoch=$epoch&sequence=$sequence"},
    {kUnlimited, "GET /v1/records?from=first"},
    {kRead, "GET /v1/records?topic=@.t&last=10", "@.record"},
    {kRead, "GET /v1/records?topic=@.t&last=10&stale", "@.record"},
    {kRead, "GET /v1/records?topic=@.*&from=first", "@.record"},
    {kRead | kStar | kAnyTenant, "GET /v1/records?topic=shop*&from=first", "shop.record"},
    {kRead | kOwner | kOrMissing, "GET /v1/records?topic=shop.t&topic_id=$topic&last=10", "@.record"},
    {kUnlimited, "GET /v1/records/1"},
    {kRead, "GET /v1/records/end?topic=@.t", "@.record"},
    {kRead | kOwner | kOrMissing, "GET /v1/records/end?topic=shop.t&topic_id=$topic", "@.record"},
    {kTopicGrant, "GET /v1/topics", "@.t"},
    {kTopicGrant, "GET /v1/topics?prefix=@.", "@.t"},
    {kTopicGrant, "GET /v1/topics/@.t", "@.t"},
    {kRead, "GET /v1/topics/@.t?first", "@.t"},
    {kAppend, "PUT /v1/topics/@.t"},
    {kAdmin, "DELETE /v1/topics/@.t"},
    {kAdmin | kOwner | kOrMissing, "DELETE /v1/topics/shop.t?topic_id=$topic"},
    {kAppend | kAnyTenant, "POST /v1/producers"},
    {kAppend | kAnyTenant, "POST /v1/producers?name=@.p"},
    {kAppend | kOwner, "POST /v1/producers?id=$producer&key=$key&epoch=$epoch"},
    {kAppend | kOwner | kOrMissing, "GET /v1/producers/$producer?batches=5"},
    {kAppend | kOwner, "DELETE /v1/producers/$producer?key=$key&epoch=$epoch"},
    {kCursor | kRead, "GET /v1/cursors", "@.c"},
    {kCursor | kRead, "GET /v1/cursors?topic=shop.shared", "@.c"},
    {kCursor | kRead, "GET /v1/cursors?topic=@.t", "@.c"},
    {kCursor | kRead, "GET /v1/cursors?topic=@.*", "@.cp"},
    {kCursor | kRead | kOwner | kOrMissing, "GET /v1/cursors?topic=shop.t&topic_id=$topic", "@.c"},
    {kCursor | kRead, "GET /v1/cursors/@.c?topic=shop.shared"},
    {kCursor | kRead, "GET /v1/cursors/shop.c?topic=@.t"},
    {kCursor | kRead | kOrMissing, "GET /v1/cursors/@.cp"},
    {kUnlimited | kOrMissing, "GET /v1/cursors/shop.log"},
    {kCursor | kRead, "PUT /v1/cursors/@.c?topic=shop.shared&position=end"},
    {kCursor | kRead, "PUT /v1/cursors/shop.c?topic=@.t&position=end&advance"},
    {kCursor | kRead, "PUT /v1/cursors/shop.cp?topic=@.*&lsn=2"},
    {kCursor | kRead | kOwner | kOrMissing, "PUT /v1/cursors/shop.c?topic=shop.t&topic_id=$topic&position=2"},
    {kUnlimited, "PUT /v1/cursors/shop.new?lsn=1"},
    {kUnlimited, "PUT /v1/cursors/shop.new?lsn=1&hold"},
    {kUnlimited, "PUT /v1/cursors/shop.log?topic=shop.*&lsn=1"},
    {kCursor | kRead, "DELETE /v1/cursors/@.c?topic=shop.shared"},
    {kCursor | kRead, "DELETE /v1/cursors/shop.c?topic=@.t"},
    {kCursor | kRead | kOrMissing, "DELETE /v1/cursors/@.cp"},
    {kUnlimited, "DELETE /v1/cursors/shop.log"},
    {kCursor | kRead, "GET /v1/groups", "\"@.g\""},
    {kUnlimited, "GET /v1/checkpoints"},
    {kUnlimited, "PUT /v1/checkpoints/1?name=app"},
    {kUnlimited, "GET /v1/checkpoints/latest?name=app"},
    {kUnlimited, "DELETE /v1/checkpoints/1?name=app"},
    {kRead | kAnyTenant, "GET /v1/retention"},
    {kUnlimited, "PUT /v1/retention?records=1"},
    {kUnlimited, "GET /v1/retention/rules"},
    {kUnlimited, "PUT /v1/retention/rules?pattern=shop.*&age=1d"},
    {kUnlimited, "DELETE /v1/retention/rules?pattern=bank.*"},
    {kUnlimited, "POST /v1/retention/resume"},
    {kUnlimited, "POST /v1/trim?before=2"},
    {kAdmin, "POST /v1/trim?topic=@.t&before=2"},
    {kAdmin | kOwner | kOrMissing, "POST /v1/trim?topic=shop.t&topic_id=$topic&before=2"},
    {kUnlimited, "POST /v1/erase"},
    {kUnlimited, "GET /v1/status"},
    {kUnlimited, "GET /v1/why"},
    {kUnlimited, "GET /v1/events"},
    {kUnlimited, "GET /v1/history"},
    {kUnlimited, "GET /v1/watch"},
    {kUnlimited, "GET /metrics"},
    {kAnyTenant, "GET /"},
    {kAnyTenant, "GET /openapi.json"},
    {kAnyTenant, "GET /healthz"},
    {kAnyTenant, "GET /readyz"},
};

struct GrantsMatrix : testing::Test, GrantsWorld {
    GrantsMatrix() {
        const Principal admin = identity("admin", "admin");
        shop.shared_id = std::stoull(require(admin, "POST /v1/records?topic=shop.shared", "x").value("topic_id"));
        bank.shared_id = none.shared_id = shop.shared_id;
        populate(bank, bank_identity);
        EXPECT_EQ(bank_client.produce(bank.topic(), make_batch({"bank.record"}, 0)).error, ErrorCode::none);
        join_group(bank, bank_client, "bank.g1");
        // A name that invites a spelling suggestion, a rule, a hold that raises an alarm, and cursors that have a name
        // of `shop` but records that it may not read.
        for (const char* line : {"PUT /v1/topics/shop_nearby", "PUT /v1/retention/rules?pattern=bank.*&age=7y",
                                 "PUT /v1/cursors/bank.c?lsn=1&hold&expect_lsn=0", "PUT /v1/retention?records=2",
                                 "PUT /v1/cursors/shop.log?lsn=1", "PUT /v1/cursors/shop.c?topic=bank.t&position=1",
                                 "PUT /v1/cursors/shop.theirs?topic=bank.*&lsn=1"})
            require(admin, line);
        for (const char* topic : {"bank.t", "__all"})
            EXPECT_EQ(connect(gate, admin).commit({"shop.theirs"}, topic, 0), ErrorCode::none);
        connect_native(admin);
        run_until([&] { return call("status {}").ShortDebugString().find("bank.c") != std::string::npos; });
        set_token("bank.u", text_of(bank_identity.permissions));
        none.topic_id = bank.topic_id + 1;  // a command reserves many IDs
        none.producer_id = bank.producer_id - 1;
        none.member = {"void.g1", bank.member.generation, bank.member.member_id};
    }
    const fakes::FakeResponse& require(const Principal& client, const std::string& line, const std::string& body = {}) {
        const fakes::FakeResponse& response = http(client, line, body);
        EXPECT_EQ(response.status / 100, 2) << line << ": " << response.body;
        return response;
    }
    /// Creates the tenant's objects, except its active group, or restores them after a probe.
    void populate(Tenant& tenant, const Principal& owner) {
        const auto send = [&](const char* line, const char* body = "") -> const fakes::FakeResponse& {
            return require(owner, tenant.fill(line), tenant.fill(body));
        };
        tenant.topic_id = std::stoull(send("POST /v1/records?topic=@.t", "@.record").value("topic_id"));
        send("PUT /v1/cursors/@.c?topic=@.t%400&position=1");  // NAME@0, because a probe adds a partition
        send("PUT /v1/cursors/@.c?topic=shop.shared&position=1");
        send("PUT /v1/cursors/@.cp?topic=@.*&lsn=1");
        const fakes::FakeResponse& producer = send("POST /v1/producers?name=@.p");
        tenant.producer_id = std::stoull(producer.value("id"));
        tenant.epoch = static_cast<uint32_t>(std::stoul(producer.value("epoch")));
        tenant.sequence = std::stoull(producer.value("last_sequence")) + 1;
        bank.key = none.key = tenant.key = producer.value("key");  // `shop` has only its own key
        TestClient client = connect(gate, owner);
        for (const std::string& topic : {tenant.topic(), std::string("shop.shared")})
            EXPECT_EQ(client.commit({tenant.idle_group()}, topic, 0), ErrorCode::none);
    }
    static void join_group(Tenant& tenant, TestClient& client, const std::string& group) {
        JoinGroupRequest request = join_request(group);
        if (tenant.name == "bank") request.session_timeout_ms = 3'600'000;
        const JoinGroupResponse joined = client.call(kJoinGroup, request);
        tenant.member = {group, joined.generation, joined.member_id};
        EXPECT_EQ(client.call(kSyncGroup, {tenant.member, {{joined.member_id, {tenant.fill("@.record")}}}}).error,
                  ErrorCode::none);
    }

    /// Describes everything that `shop` must not change. With `has_log_end`, that includes the number of records.
    std::string describe_others(bool has_log_end) {
        std::string text = fmt::format("heartbeat {}\n", static_cast<int>(bank_client.heartbeat(bank.member)));
        run_until([&] { return state(leader()).applied() == cluster.node(leader())->log_end().index; });
        const state::State& now = state(leader());
        now.topics().visit("", [&](const state::NamedTopic& topic) {
            if (topic.name.starts_with("shop.")) return;
            text += fmt::format("topic {} {} {} {} {} {}\n", topic.name, topic.record.id, topic.record.next_position,
                                topic.details.first_position, topic.details.rule,
                                topic.details.settings == state::TopicSettings{});
        });
        for (const auto& [topic, cursors] : now.retention().cursors().all())
            for (const auto& [name, cursor] : cursors) {
                const std::string_view scope = topic == kNoTopic ? cursor.read().pattern : now.topics().name_of(topic);
                if (scope.starts_with("shop") && name.find("shop.") != std::string::npos) continue;
                text += fmt::format("cursor {} {} {} {}\n", name, scope, cursor.position, cursor.updated_ms);
            }
        if (const state::Producer* producer = now.producers().find(bank.producer_id))
            text += fmt::format("producer {} {}\n", producer->epoch, producer->last_sequence);
        return text + fmt::format("log {} {} {} {} {} {}", now.trim_point(), has_log_end ? now.point().lsn_next : Lsn{},
                                  now.retention().policy().records, now.topic_retention().rules().size(),
                                  now.retention().checkpoints().all().size(), shared_state().tokens().version());
    }
    /// Returns the names and records of `bank` that `credential` must not learn.
    static std::vector<std::string> secrets_from(const Credential& credential) {
        std::vector<std::string> secrets{"bank.p", "bank.u"};
        if (!credential.meets(kRead, false)) secrets.emplace_back("bank.record");
        if (!credential.meets(kCursor, false)) secrets.insert(secrets.end(), {"bank.c", "bank.g"});
        if (!credential.meets(kTopicGrant, false)) secrets.insert(secrets.end(), {"bank.t", "bank.*", "shop_nearby"});
        return secrets;
    }
    /// Sends one probe and checks its verdict, its response and its effects. In the result, the response lacks the
    /// tenant's name and topic ID.
    Exchanged run_cell(const Probe& probe, const Credential& credential, const Tenant& tenant) {
        const bool is_allowed = credential.meets(probe.needs, &tenant == &shop);
        const std::string before = describe_others(!is_allowed);
        const auto [verdict, request, response] = probe.send(tenant);
        SCOPED_TRACE(fmt::format("{} sends {} {} for {} and gets {}", credential.text(), probe.request,
                                 testing::PrintToString(request), tenant.name,
                                 testing::PrintToString(response.substr(0, 400))));
        ++cell_count;
        const bool is_shown = response.find(tenant.fill(probe.shows)) != std::string::npos;
        const bool is_refused = verdict == Verdict::denied || (verdict == Verdict::succeeded && !is_shown) ||
                                (verdict == Verdict::missing && (probe.needs & kOrMissing) != 0);
        EXPECT_TRUE(is_allowed ? verdict == Verdict::succeeded && is_shown : is_refused) << "allowed: " << is_allowed;
        for (const std::string& secret : secrets_from(credential))
            EXPECT_TRUE(response.find(secret) == std::string::npos || request.find(secret) != std::string::npos)
                << "the response reveals " << secret;
        EXPECT_EQ(describe_others(!is_allowed), before);
        is_shop_intact &= !is_allowed;
        return {verdict, request,
                Tenant::replace_all(Tenant::replace_all(response, tenant.name, "@"), tenant.fill(" $topic "), " ID ")};
    }
    void run_row(const Probe& probe, const Credential& credential) {
        if (!is_shop_intact) {
            is_shop_intact = true;
            restore_shop();
        }
        const bool is_shared = credential.meets(probe.needs, false);
        // A star covers the objects of `bank`, so such a probe would succeed just as for those of `shop`.
        if ((probe.needs & kUnlimited) == 0 && (!is_shared || (probe.needs & kAnyTenant) != 0)) {
            const Exchanged foreign = run_cell(probe, credential, bank), missing = run_cell(probe, credential, none);
            // The existence of a producer is no secret, and a star reveals which names exist.
            const bool is_secret =
                !is_shared && !credential.is_star && foreign.request.find("producer") == std::string::npos;
            if (is_secret && foreign.request != missing.request) {
                EXPECT_EQ(foreign.response, missing.response) << credential.text() << " learns from " << probe.request;
            }
        }
        run_cell(probe, credential, shop);
    }
    /// Runs all probes with all credentials. `requests` is the protocol's table.
    void run_matrix(const std::vector<Probe>& probes, const std::set<std::string>& requests) {
        std::set<std::string> probed;
        for (const Probe& probe : probes) probed.insert(probe.request);
        ASSERT_EQ(probed, requests) << "every request needs a probe";
        for (const bool is_star : {false, true})
            for (const unsigned actions : std::initializer_list<unsigned>{kRead, kAppend, kAdmin, kCursor,
                                                                          kRead | kCursor, Credential::kAllActions}) {
                const Credential credential{actions, is_star};
                set_token("shop", credential.text());
                connect_native(identity("shop", credential.text()));
                for (const Probe& probe : probes) run_row(probe, credential);
            }
        EXPECT_EQ(bank_client.produce(bank.topic(), make_batch({"next"}, 1)).error, ErrorCode::none) << "not fenced";
        RecordProperty("size",
                       fmt::format("{} requests, {} probes, {} cells", probed.size(), probes.size(), cell_count));
    }
    virtual void restore_shop() { populate(shop, shop_identity); }

    const Principal shop_identity = identity("shop", "read:shop.*+append:shop.*+cursor:shop.*");
    const Principal bank_identity = identity("bank.u", "read:bank.*+append:bank.*+cursor:bank.*+read:shop.shared");
    Tenant shop{"shop"}, bank{"bank"}, none{"void"};
    TestClient bank_client = connect(gate, bank_identity);
    bool is_shop_intact = false;
    int cell_count = 0;
};

// The native protocol

template <class Code>
Verdict verdict_of(Code code, Code success, Code denial, std::initializer_list<Code> absences) {
    if (code == success) return Verdict::succeeded;
    if (code == denial) return Verdict::denied;
    return std::ranges::count(absences, code) != 0 ? Verdict::missing : Verdict::failed;
}

struct NativeMatrix : GrantsMatrix {
    Probe control_probe(const TextProbe& row) {
        const std::string text = row.request;
        return {text.substr(0, text.find(' ')), row.needs, row.shows, [this, text](const Tenant& tenant) {
                    pb::Response response = call(tenant.fill(text));
                    const auto code = static_cast<Errc>(response.error().code());
                    return Exchanged{verdict_of(code, Errc{}, Errc::denied, {Errc::not_found}), tenant.fill(text),
                                     response.ShortDebugString()};
                }};
    }
    Probe append_probe(unsigned needs, std::function<sim::AppendDraft(sim::AppendDraft, const Tenant&)> complete) {
        return {"Append", needs, "", [this, complete](const Tenant& tenant) {
                    using enum proto::AppendCode;
                    const sim::AppendDraft draft = complete(sim::AppendDraft::of({"shop.record"}), tenant);
                    const proto::AppendResponseItem item = append(draft);
                    return Exchanged{verdict_of(item.code, committed, denied, {no_topic, expired}),
                                     tenant.fill(draft.header.producer != 0 ? "producer $producer" : "topic $topic"),
                                     fmt::format("code {} {}", static_cast<int>(item.code), item.lsn_first)};
                }};
    }
    Probe tail_probe(unsigned needs, bool has_topic, const std::string& pattern, const char* shows = "@.record") {
        return {"TailOpen", needs, shows, [this, has_topic, pattern](const Tenant& tenant) {
                    using enum proto::TailCode;
                    const Tailed result = tail(TopicId{has_topic ? tenant.topic_id : 0}, tenant.fill(pattern));
                    return Exchanged{verdict_of(result.end.code, end, denied, {no_topic}),
                                     tenant.fill(has_topic ? "topic $topic" : pattern),
                                     fmt::format("{} code {} {}", fmt::join(result.frames, ""),
                                                 static_cast<int>(result.end.code), result.end.lsn)};
                }};
    }
};

TEST_F(NativeMatrix, TenantsAreIsolated) {
    using Draft = sim::AppendDraft;
    std::vector<Probe> probes{
        append_probe(kUnlimited, [](Draft draft, const Tenant&) { return draft; }),
        append_probe(kAppend | kOrMissing,
                     [](Draft draft, const Tenant& tenant) { return draft.with_topic(TopicId{tenant.topic_id}); }),
        append_probe(kAppend | kOwner | kOrMissing,
                     [](Draft draft, const Tenant& tenant) {
                         return draft.with_topic(TopicId{tenant.shared_id})
                             .with_producer(tenant.producer_id, tenant.epoch, tenant.sequence);
                     }),
        tail_probe(kUnlimited, false, ""),
        tail_probe(kRead | kOrMissing, true, ""),
        tail_probe(kRead, false, "@.*"),
        tail_probe(kRead | kStar | kAnyTenant, false, "*", "shop.record")};
    for (const TextProbe& row : kNativeProbes) probes.push_back(control_probe(row));
    std::set<std::string> requests{"Append", "TailOpen"};
    const google::protobuf::OneofDescriptor& body = *pb::Request::descriptor()->FindOneofByName("body");
    for (int index = 0; index < body.field_count(); ++index) requests.emplace(body.field(index)->name());
    for (const char* only_in_commands : {"change_gateway", "keep", "note_clock"}) {
        EXPECT_EQ(call_leader(parse(only_in_commands + std::string("{}"))).error->code, Errc::bad_input);
        requests.erase(only_in_commands);
    }
    run_matrix(probes, requests);
}

// HTTP

struct HttpMatrix : GrantsMatrix {
    static std::string row_of(const Route& route) { return fmt::format("{} {}", route.method, route.path); }
    Probe probe_of(const TextProbe& row) {
        const std::string line = bank.fill(row.request);
        ParsedRequest parsed;
        EXPECT_FALSE(parse_request(line.substr(0, line.find(' ')), line.substr(line.find(' ') + 1), {}, parsed))
            << line;
        const std::string body = has_body(*parsed.route) ? "shop.record" : "";
        return {row_of(*parsed.route), row.needs, row.shows, [this, row, body](const Tenant& tenant) {
                    const fakes::FakeResponse& reply = finish(begin_http(tenant.fill(row.request), {}, "shop", body));
                    std::string text = fmt::format("{} {}", reply.status, reply.body);
                    for (const auto& [name, value] : reply.headers) text += fmt::format(" {}: {}", name, value);
                    return Exchanged{verdict_of(reply.status / 100 == 2 ? 200 : reply.status, 200, 403, {404, 409}),
                                     tenant.fill(row.request), text};
                }};
    }
    /// Returns a probe that sends the append `row` as the only item of a list.
    Probe item_probe_of(const TextProbe& row) {
        const std::string query =
            std::string(row.request).substr(std::min(kAppendPrefix.size(), std::string_view(row.request).size()));
        return {"POST /v1/appends", row.needs, row.shows, [this, query](const Tenant& tenant) {
                    const std::string body = fmt::format("11 {}\nshop.record", tenant.fill(query));
                    const fakes::FakeResponse& reply = finish(begin_http("POST /v1/appends", {}, "shop", body));
                    const int status = reply.status == 200 ? std::stoi(reply.value("status")) : reply.status;
                    return Exchanged{verdict_of(status, 200, 403, {404, 409}), body, reply.body};
                }};
    }
    static constexpr std::string_view kAppendPrefix = "POST /v1/records?";
};

TEST_F(HttpMatrix, TenantsAreIsolated) {
    std::vector<Probe> probes;
    for (const TextProbe& row : kHttpProbes) {
        probes.push_back(probe_of(row));
        if (probes.back().request == "POST /v1/records") probes.push_back(item_probe_of(row));
    }
    std::set<std::string> requests;
    for (const Route& route : routes()) requests.insert(row_of(route));
    run_matrix(probes, requests);
}

// Kafka

struct KafkaMatrix : GrantsMatrix {
    void restore_shop() override {
        GrantsMatrix::restore_shop();
        TestClient client = connect(gate, shop_identity);
        join_group(shop, client, fmt::format("shop.g{}", cell_count));
    }
    /// Adds a probe. `make` returns the request for a tenant.
    template <class Request, class Response>
    void add(Api<Request, Response> api, unsigned needs,
             std::type_identity_t<std::function<Request(const Tenant&)>> make, const char* shows = "") {
        const auto send = [this, api, make](const Tenant& tenant) {
            TestClient client = connect(gate);
            EXPECT_EQ(client.log_in("shop"), ErrorCode::none);
            client.send(api, make(tenant));
            client.wait();
            const std::string bytes = client.socket->to_client;
            return Exchanged{judge(error_of(client.receive(api))), encode_request(api, make(tenant), 0), bytes};
        };
        probes.push_back({std::to_string(api.key), needs, shows, send});
    }
    /// Returns the error of the first topic, partition or group in `part`, or else its own error.
    template <class Part>
    static ErrorCode error_of(const Part& part) {
        if constexpr (requires { part.error; })
            if (part.error != ErrorCode::none) return part.error;
        if constexpr (requires { part.topics; }) return error_of_first(part.topics);
        if constexpr (requires { part.partitions; }) return error_of_first(part.partitions);
        if constexpr (requires { part.results; }) return error_of_first(part.results);
        if constexpr (requires { part.groups; }) return error_of_first(part.groups);
        return ErrorCode::none;
    }
    template <class Part>
    static ErrorCode error_of_first(const std::vector<Part>& parts) {
        return parts.empty() ? ErrorCode::none : error_of(parts.front());
    }
    static Verdict judge(ErrorCode error) {
        switch (error) {
            case ErrorCode::none:
            case ErrorCode::invalid_partitions:  // an earlier probe has added the partition
            case ErrorCode::security_disabled:
            case ErrorCode::topic_already_exists: return Verdict::succeeded;
            case ErrorCode::topic_authorization_failed:
            case ErrorCode::group_authorization_failed:
            case ErrorCode::cluster_authorization_failed: return Verdict::denied;
            case ErrorCode::group_id_not_found:
            case ErrorCode::unknown_member_id: return Verdict::missing;
            default: return Verdict::failed;
        }
    }
    void add_topic_probes();
    void add_admin_probes();
    void add_group_probes();

    std::vector<Probe> probes;
    std::string batch;  // a ProduceRequest does not own its records
};

void KafkaMatrix::add_topic_probes() {
    using T = const Tenant&;
    const std::string all = "__all";
    const auto produce = [this](const std::string& topic) {
        // The producer ID is that of `bank`, and the higher epoch would fence it.
        batch = make_batch({"shop.record"}, 0, static_cast<int16_t>(cell_count + 1));
        return ProduceRequest{.topics = {{topic, {{0, {batch}}}}}};
    };
    add(kProduce, kAppend, [=](T t) { return produce(t.topic()); });
    add(kProduce, kUnlimited, [=](T) { return produce(all); });
    add(kInitProducerId, kAppend | kAnyTenant, [](T) { return InitProducerIdRequest{}; });
    add(
        kFetch, kRead,
        [](T t) {
            return FetchRequest{.topics = {{t.topic(), {{0, 0}}}}};
        },
        "@.record");
    add(kFetch, kUnlimited, [=](T) { return FetchRequest{.topics = {{all, {{0, 0}}}}}; });
    add(kListOffsets, kRead, [](T t) { return ListOffsetsRequest{{{t.topic(), {{}}}}}; });
    add(kListOffsets, kUnlimited, [=](T) { return ListOffsetsRequest{{{all, {{}}}}}; });
    add(
        kMetadata, kTopicGrant, [](T) { return MetadataRequest{}; }, "@.t");
    add(kMetadata, kTopicGrant, [](T t) { return MetadataRequest{Values{t.topic()}, true, true, true}; });
    add(kMetadata, kUnlimited, [=](T) { return MetadataRequest{Values{all}}; });
    add(kCreateTopics, kAppend, [](T t) { return CreateTopicsRequest{{{t.topic()}}}; });
    add(kCreateTopics, kAppend, [](T t) { return CreateTopicsRequest{{{t.topic()}}, true}; });
    add(kDeleteRecords, kAdmin, [](T t) { return DeleteRecordsRequest{{{t.topic(), {{}}}}}; });
    add(kDeleteRecords, kUnlimited, [](T) { return DeleteRecordsRequest{{{"__all", {{}}}}}; });
    add(kDeleteTopics, kAdmin, [](T t) { return DeleteTopicsRequest{{t.topic()}}; });
    add(kDeleteTopics, kUnlimited, [=](T) { return DeleteTopicsRequest{{all}}; });
    add(kDescribeConfigs, kReadOrAdmin, [](T t) { return DescribeConfigsRequest{{{.name = t.topic()}}}; });
    add(kDescribeConfigs, kUnlimited, [=](T) { return DescribeConfigsRequest{{{.name = all}}}; });
    add(kDescribeConfigs, kUnlimited, [](T) { return DescribeConfigsRequest{{{ResourceType::broker}}}; });
}

void KafkaMatrix::add_admin_probes() {
    using T = const Tenant&;
    using Incremental = IncrementalAlterConfigsRequest;
    add(kCreatePartitions, kAppend | kAdmin, [](T t) { return CreatePartitionsRequest{{{t.topic(), 2}}}; });
    add(kCreatePartitions, kUnlimited, [](T) { return CreatePartitionsRequest{{{"__all", 2}}}; });
    add(kAlterConfigs, kAdmin, [](T t) {
        return AlterConfigsRequest{{{.name = t.topic(), .configs = {{"delete.retention.ms", "1000"}}}}};
    });
    add(kAlterConfigs, kUnlimited, [](T) { return AlterConfigsRequest{{{ResourceType::broker, "1", {}}}}; });
    add(kIncrementalAlterConfigs, kAdmin, [](T t) {
        return Incremental{{{.name = t.topic(), .configs = {{"delete.retention.ms", "2000"}}}}};
    });
    add(kIncrementalAlterConfigs, kAdmin, [](T t) { return Incremental{{{.name = t.topic(), .configs = {}}}, true}; });
    add(kIncrementalAlterConfigs, kUnlimited, [](T) { return Incremental{{{.name = "__all", .configs = {}}}}; });
    const auto all_sizes = [](T) { return DescribeLogDirsRequest{}; };
    const auto own_size = [](T t) { return DescribeLogDirsRequest{std::vector<PerTopic<int32_t>>{{t.topic(), {0}}}}; };
    add(kDescribeLogDirs, kTopicGrant, all_sizes, "@.t");
    add(kDescribeLogDirs, kTopicGrant, own_size, "@.t");
    add(kDescribeCluster, kAnyTenant, [](T) { return DescribeClusterRequest{true}; });
    add(kDescribeAcls, kAnyTenant, [](T) { return DescribeAclsRequest{}; });
}

void KafkaMatrix::add_group_probes() {
    using T = const Tenant&;
    const auto commit = [](const MemberIdentity& sender, const std::string& topic) {
        return OffsetCommitRequest{.sender = sender, .topics = {{topic, {{0, 1}}}}};
    };
    const auto fetch = [](const std::string& group, const std::string& topic) {
        return OffsetFetchRequest{group, std::vector<PerTopic<int32_t>>{{topic, {0}}}};
    };
    add(kFindCoordinator, kCursor, [](T t) { return FindCoordinatorRequest{t.member.group}; });
    add(kJoinGroup, kCursor, [](T t) { return join_request(t.member.group); });
    add(
        kSyncGroup, kCursor, [](T t) { return SyncGroupRequest{t.member}; }, "@.record");
    add(kHeartbeat, kCursor, [](T t) { return HeartbeatRequest{t.member}; });
    add(kLeaveGroup, kCursor, [](T t) { return LeaveGroupRequest{t.member.group, t.member.member_id}; });
    add(
        kDescribeGroups, kCursor,
        [](T t) {
            return GroupsRequest{{t.member.group}, true};
        },
        "@.record");
    add(
        kListGroups, kCursor, [](T) { return ListGroupsRequest{}; }, "@.g");
    add(kDeleteGroups, kCursor | kRead | kOrMissing, [](T t) { return GroupsRequest{{t.idle_group()}}; });
    add(kDeleteGroups, kUnlimited, [](T) { return GroupsRequest{{"shop.theirs"}}; });
    add(kOffsetCommit, kCursor | kRead | kOrMissing, [=](T t) { return commit(t.member, "shop.shared"); });
    add(kOffsetCommit, kCursor | kRead, [=](T t) { return commit({t.idle_group()}, "shop.shared"); });
    add(kOffsetCommit, kCursor | kRead, [=](T t) { return commit({"shop.g"}, t.topic()); });
    add(kOffsetCommit, kUnlimited, [=](T) { return commit({"shop.g"}, "__all"); });
    add(kOffsetFetch, kCursor | kRead, [=](T t) { return fetch(t.idle_group(), "shop.shared"); });
    add(kOffsetFetch, kCursor | kRead, [=](T t) { return fetch("shop.g", t.topic()); });
    add(
        kOffsetFetch, kCursor | kRead, [](T t) { return OffsetFetchRequest{t.idle_group()}; }, "@.t");
    add(kOffsetFetch, kCursor | kAnyTenant, [](T) { return OffsetFetchRequest{"shop.theirs"}; });
    add(kOffsetDelete, kCursor | kRead | kOrMissing, [](T t) {
        return OffsetDeleteRequest{t.idle_group(), {{"shop.shared", {{0}}}}};
    });
    add(kOffsetDelete, kCursor | kRead, [](T t) { return OffsetDeleteRequest{"shop.g", {{t.topic(), {{0}}}}}; });
    add(kOffsetDelete, kUnlimited, [](T) { return OffsetDeleteRequest{"shop.theirs", {{"__all", {{0}}}}}; });
    add(kOffsetFetch, kUnlimited, [=](T) { return fetch("shop.g", "__all"); });
}

TEST_F(KafkaMatrix, TenantsAreIsolated) {
    add_admin_probes();  // first, because DeleteTopics undoes their changes
    add_topic_probes();
    add_group_probes();
    add(kApiVersions, kAnyTenant, [](const Tenant&) { return ApiVersionsRequest{}; });
    std::set<std::string> requests;
    for (const ApiVersionsResponse::Api& api : bank_client.call(kApiVersions, {}).apis)
        requests.insert(std::to_string(api.key));
    for (const int16_t key : {kSaslHandshake.key, kSaslAuthenticate.key})
        requests.erase(std::to_string(key));  // every probe sends these first
    // The newer group protocol is refused for everyone.
    requests.erase(std::to_string(kConsumerGroupHeartbeat.key));
    run_matrix(probes, requests);
}

}  // namespace
}  // namespace raftd::gateway::kafka
