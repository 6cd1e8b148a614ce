// `raftctl tls`: the cluster's own certificates, and tokens for its gates. They are made here, from files
// alone: no member is asked.
#include <algorithm>

#include "cli/cluster/consent.h"
#include "cli/cluster/local.h"
#include "cli/files/tls_files.h"
#include "cli/text/flags.h"
#include "conf/load.h"

namespace raftd::cli {
void add_tls_users(Command& tls);  // client, gate, token

namespace fs = std::filesystem;
namespace {

struct TlsOptions {
    int days = kCertificateDays;
    std::vector<std::string> nodes;  // to be renewed; none: all of this machine, and raftctl's own
    std::string into;                // folder to be handed on
};

std::string beside(const LocatedCluster& found, const std::string& file) {
    return fs::path(file).lexically_proximate(found.folder).string();
}

std::string joined(const std::vector<std::string>& words, const char* between = ", ") {
    std::string text;
    for (const std::string& word : words) text += (text.empty() ? "" : between) + word;
    return text;
}

/// `tls/authority, tls, n1/tls`: a member has four files, and nobody wants to read them all.
std::string folders_of(const LocatedCluster& found, const Written& written) {
    std::vector<std::string> folders;
    for (const std::string& file : written) {
        std::string folder = beside(found, fs::path(file).parent_path().string());
        if (std::find(folders.begin(), folders.end(), folder) == folders.end()) folders.push_back(folder);
    }
    return joined(folders);
}

/// Processes of members that still use their old certificates: they read the new ones on SIGHUP.
std::vector<std::string> to_be_told(const LocatedCluster& found, const Written& written) {
    std::vector<std::string> processes;
    auto members = local_members(found, {});
    if (!members) return processes;  // all are elsewhere
    for (const LocalMember& member : *members) {
        auto its = [&](const std::string& file) { return file.starts_with(member.folder + "/"); };
        const pid_t process = running_process(member);
        if (process > 0 && std::any_of(written.begin(), written.end(), its))
            processes.push_back(std::to_string(process));
    }
    return processes;
}

void say_reload(const Context& context, const std::vector<std::string>& processes) {
    if (processes.empty()) return;
    note(context, "running members keep the old ones until SIGHUP makes them read the new ones");
    note_hint(context, "kill -HUP " + joined(processes, " "));
}

std::vector<std::string> members_elsewhere(const LocatedCluster& found) {
    std::vector<std::string> names;
    std::error_code fault;
    for (const conf::MemberSpec& member : found.spec->members)
        if (member.data.empty() || !fs::is_directory(fs::path(found.folder) / member.data, fault))
            names.push_back(member.name);
    return names;
}

void say_elsewhere(const Context& context, const std::vector<std::string>& names) {
    if (names.empty()) return;
    note(context, joined(names) + (names.size() == 1 ? " isn't" : " aren't") +
                      " on this machine; for each, here: raftctl tls renew " + names.front() +
                      " --into for-" + names.front());
}

void report_init(const Context& context, const LocatedCluster& found, const Secured& done) {
    std::vector<std::string> files, set;
    for (const std::string& file : done.written) files.push_back(beside(found, file));
    for (const auto& [own, text] : done.settings) set.push_back(beside(found, own.string()));
    const bool made = std::find(files.begin(), files.end(), "tls/authority/members-ca.pem") != files.end();
    const bool restart = !set.empty() || made || done.new_trust;
    const std::vector<std::string> elsewhere = members_elsewhere(found);
    if (context.output != Output::text) {
        print_json(Json::object()
                       .add("folder", found.folder)
                       .add("written", Json::list(files))
                       .add("settings_changed", Json::list(set))
                       .add("restart_all", restart)
                       .add("elsewhere", Json::list(elsewhere)));
        return;
    }
    if (!files.empty()) note(context, "created what was missing in " + folders_of(found, done.written));
    if (!set.empty()) note(context, "set folder = \"tls\" under [tls] in the raftd.toml of " + joined(set));
    if (files.empty() && set.empty())
        note(context, "nothing is missing; raftctl tls show lists what there is");
    if (!files.empty()) say_elsewhere(context, elsewhere);
    if (!restart) return say_reload(context, to_be_told(found, done.written));
    note(context,
         "members with and without certificates can't talk to each other: restart all of them at once");
    note_hint(context, "raftctl stop && raftctl start");
}

/// For a member of another machine.
Result<Written> renew_into(const LocatedCluster& found, const Authorities& by, const TlsOptions& options) {
    if (options.nodes.size() != 1)
        return error(Errc::bad_input, "--into takes one member at a time",
                     "raftctl tls renew n2 --into for-n2");
    const conf::MemberSpec* member = conf::find_member(*found.spec, options.nodes.front());
    if (member == nullptr)
        return error(Errc::bad_input, found.spec->name + " has no member `" + options.nodes.front() + "`",
                     "raftctl status lists the members");
    TRY_VOID(check_new(options.into));
    FolderMaker maker;
    Written written;
    const Certified who{found.spec->id, member->id};
    TRY_VOID(certify(maker, by, {options.into, who, member->name}, {options.days, true}, written));
    TRY_VOID(certify_gateway(maker, by, options.into, *found.spec, *member, {options.days, true}, written));
    maker.keep();
    return written;
}

Result<Written> renew_here(const LocatedCluster& found, const Authorities& by, const TlsOptions& options) {
    auto members = local_members(found, options.nodes);
    if (!members && !options.nodes.empty()) {
        Error why = members.error();
        if (why.code == Errc::not_found)
            why.hint = "raftctl tls renew NODE --into DIR makes its files, to be moved there";
        return why;
    }
    Written written;
    FolderMaker maker;  // replaces file by file: what was renewed before an error stays renewed
    const Terms terms{options.days, true};
    if (options.nodes.empty())
        TRY_VOID(certify(maker, by, own_holder(found.folder, *found.spec), terms, written));
    for (const LocalMember& member : members ? *members : std::vector<LocalMember>{}) {
        TRY_VOID(certify(maker, by, member_holder(member.folder, *found.spec, member.spec), terms, written));
        TRY_VOID(
            certify_gateway(maker, by, member.folder + "/tls", *found.spec, member.spec, terms, written));
    }
    maker.keep();
    return written;
}

std::string left_text(const CertificateFacts& facts) {
    if (facts.left_s <= 0) return "has expired";
    return std::to_string(facts.days_left()) + (facts.days_left() == 1 ? " day" : " days");
}

Json json_of(const LocatedCluster& found, const FoundCertificate& one) {
    Json json = Json::object();
    json.add("file", beside(found, one.file));
    if (!one.facts) return json.add("error", one.facts.error().what);
    if (!one.fault.empty()) json.add("error", one.fault);
    return json.add("subject", one.facts->subject)
        .add("uri", if_any(one.facts->uri))
        .add("hosts", Json::list(one.facts->hosts))
        .add("ends", text_of_end(*one.facts))
        .add("days_left", one.facts->days_left())
        .add("ends_soon", one.facts->ends_soon());
}

void show_table(const Context& context, const LocatedCluster& found,
                const std::vector<FoundCertificate>& all) {
    std::vector<std::vector<std::string>> rows{{"CERTIFICATE", "SUBJECT", "EXPIRES", "LEFT", "URI"}};
    for (const FoundCertificate& one : all) {
        if (one.facts && !one.fault.empty())
            rows.push_back({beside(found, one.file), one.facts->subject, "-", "-", one.fault});
        else if (one.facts)
            rows.push_back({beside(found, one.file), one.facts->subject,
                            text_of_end(*one.facts).substr(0, 10), left_text(*one.facts),
                            one.facts->uri.empty() ? "signs others" : one.facts->uri});
        else
            rows.push_back({beside(found, one.file), "-", "-", "-", one.facts.error().what});
    }
    write_out(table_text(rows, "lllrl"));
    std::vector<std::string> said;
    for (const FoundCertificate& one : all) {
        if (one.facts && one.fault.empty() && !one.facts->ends_soon()) continue;
        note(context, "warning: " + beside(found, one.file) +
                          (!one.facts              ? ": " + one.facts.error().what
                           : !one.fault.empty()    ? ": " + one.fault
                           : one.facts->left_s > 0 ? " expires in " + left_text(*one.facts)
                                                   : " has expired"));
        if (std::string advice = advice_for(one); std::find(said.begin(), said.end(), advice) == said.end())
            said.push_back(std::move(advice));
    }
    for (const std::string& advice : said) note_hint(context, advice);
}

Exit tls_init(const Context& context, const TlsOptions& options) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    if (auto meant = check_meant(context, *found); !meant) return fail(context, meant.error());
    auto lock = lock_cluster(context, *found);
    if (!lock) return fail(context, lock.error());
    if (signing_of(found->folder, *found->spec) == Signing::elsewhere)
        return fail(context,
                    signs_elsewhere(found->folder,
                                    "raftctl tls init there; if that machine is lost, remove tls/ here "
                                    "and in each member's folder, and start over"));
    FolderMaker maker;
    auto done = secure_cluster(maker, found->folder, *found->spec, {options.days});
    if (!done) return fail(context, done.error());
    maker.keep();
    if (auto wrote = write_settings(maker, *done); !wrote) return fail(context, wrote.error());
    report_init(context, *found, *done);
    return finish_output(context, Exit::done);
}

Exit tls_renew(const Context& context, const TlsOptions& options) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    auto lock = lock_cluster(context, *found);
    if (!lock) return fail(context, lock.error());
    auto by = signer_of(found->folder, *found->spec,
                        "there: raftctl tls renew NODE --into DIR; move what is in DIR into NODE/tls here");
    if (!by) return fail(context, by.error());
    const bool moves = !options.into.empty();
    auto written = moves ? renew_into(*found, *by, options) : renew_here(*found, *by, options);
    if (!written) return fail(context, written.error());
    const std::vector<std::string> processes = to_be_told(*found, *written);
    if (context.output != Output::text) {
        std::vector<std::string> files;
        for (const std::string& file : *written) files.push_back(moves ? file : beside(*found, file));
        print_json(Json::object().add("written", Json::list(files)).add("to_be_told", Json::list(processes)));
        return finish_output(context, Exit::done);
    }
    if (moves) {
        note(context,
             "made " + options.into + ": move its files into tls/ of " + options.nodes.front() +
                 "'s folder on its machine; with folder = \"tls\" under [tls] in its raftd.toml they count "
                 "from its next start or SIGHUP");
        return Exit::done;
    }
    note(context, "renewed the certificates in " + folders_of(*found, *written));
    say_reload(context, processes);
    return Exit::done;
}

void show_tokens(const conf::Tokens& tokens) {
    if (tokens.empty()) return;
    std::vector<std::vector<std::string>> rows{{"TOKEN", "RIGHTS"}};
    for (const conf::Token& one : tokens) rows.push_back({one.name, text_of(one.rights)});
    write_out("\n" + table_text(rows, "ll"));
}

Exit tls_show(const Context& context) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    const auto all = certificates_in(tls_folders(found->folder, *found->spec));
    if (all.empty())
        return fail(context, error(Errc::not_found, found->spec->name + " has no certificates here",
                                   "raftctl tls init"));
    const auto tokens = load_tokens(found->folder);
    if (context.output == Output::text) {
        show_table(context, *found, all);
        if (!tokens) return fail(context, tokens.error());
        show_tokens(*tokens);
        return finish_output(context, Exit::done);
    }
    if (!tokens) return fail(context, tokens.error());
    Json list = Json::array(), allowed = Json::array();
    for (const FoundCertificate& one : all) list.add(json_of(*found, one));
    for (const conf::Token& one : *tokens)
        allowed.add(Json::object().add("name", one.name).add("rights", text_of(one.rights)));
    print_json(Json::object().add("certificates", list).add("tokens", allowed));
    return finish_output(context, Exit::done);
}

void add_days(Command& command, TlsOptions& options) {
    command.number("--days N", options.days, "how long the new certificates are valid; default 365",
                   {1, kAuthorityDays});
}

}  // namespace

void add_tls(Command& raftctl) {
    Command& tls = raftctl.add({.name = "tls",
                                .arguments = "init|renew|client|gate|token|show",
                                .group = "running",
                                .summary = "create and renew the cluster's certificates",
                                .examples = "raftctl tls init\nraftctl tls client ingest --rights append"});
    Command& init = tls.add({.name = "init",
                             .summary = "create what is missing: authorities, certificates, settings",
                             .examples = "raftctl tls init\nraftctl tls init --days 90"});
    add_days(init, init.runs(tls_init));
    Command& renew = tls.add({.name = "renew",
                              .summary = "issue new certificates to members and raftctl itself",
                              .examples = "raftctl tls renew\nraftctl tls renew n2 --into for-n2"});
    TlsOptions& renewed = renew.runs(tls_renew);
    renew.text("NODE", renewed.nodes, "members; default: all on this machine, and raftctl itself");
    renew.text("--into DIR", renewed.into,
               "for one member on another machine: write its files here, to be moved there");
    add_days(renew, renewed);
    add_tls_users(tls);
    tls.add({.name = "show",
             .summary = "list the cluster's certificates, when they expire, and who has a token",
             .examples = "raftctl tls show\nraftctl tls show -o json"})
        .runs(tls_show);
}

}  // namespace raftd::cli
