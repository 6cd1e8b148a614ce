// Generates the OpenAPI 3.1 document from the route table and the response schemas.
#include <algorithm>
#include <set>

#include "base/format.h"
#include "gateway/api/responses.h"
#include "view/json.h"

namespace raftd::gateway {
namespace {

using view::Json;

constexpr std::string_view kApiDescription =
    "The HTTP API of a raftd cluster. A gateway without a certificate serves admitted local users and ignores the "
    "security requirements. Later versions may add fields to responses. For a stream, `x-item-schema` describes each "
    "line, or the data of each event. See docs/reference/http.md for retries, streams and error codes.";

const std::map<int, std::string_view> kErrorDescriptions{
    {400, "A parameter, a header or the body is invalid."},
    {401, "The request has no credentials, or the token is unknown or was revoked."},
    {403, "A permission is missing, or the cross-origin request is not allowed."},
    {404, "The requested object does not exist."},
    {408, "The request was sent too slowly."},
    {409, "The request conflicts with the state of the cluster; `code` gives the reason."},
    {410, "The LSN or position was trimmed, or is in a gap."},
    {411, "The request needs a Content-Length header."},
    {412, "A condition of the request does not hold, and nothing was changed."},
    {413, "The body or one of its records exceeds the size limit."},
    {415, "The body's encoding or type is not supported."},
    {416, "The LSN or position is beyond the end of the log or topic."},
    {421, "The Host header is not allowed."},
    {422, "Only the first `committed` records of the body were appended, or the ID was used for other records."},
    {424, "The request may have taken effect, and repeating it is not safe."},
    {429, "The gateway or the cluster is busy. The request had no effect."},
    {431, "The request headers are too large."},
    {502, "A member sent an invalid response, or the stored data is corrupt."},
    {503, "The cluster is unavailable. The request had no effect."},
    {504, "The request may have taken effect, and repeating it is safe."},
    {507, "Too few members have free disk space. The request had no effect."},
};

const std::map<std::string_view, std::string_view> kHeaderDescriptions{
    {"Raftd-Cluster", "The first eight digits of the cluster's ID. Absent until the gateway knows its cluster."},
    {"Raftd-Count",
     "The number of records in the complete response. Absent with `follow`. With a pattern, a compacted topic or "
     "`Raftd-May-Have-Gaps`, present only if it is 0."},
    {"Raftd-Last-Position",
     "With a compacted topic and without `follow`, the last position of the range that the response covers."},
    {"Raftd-Last-Lsn",
     "With a pattern or `Raftd-May-Have-Gaps`, and without `follow`, the last LSN of the range that the response "
     "covers."},
    {"Raftd-May-Have-Gaps", "Present if a read of the entire log starts where LSNs may be missing."},
    {"Raftd-Accepted-Loss", "With a pattern, the value for `accepted_loss` when the read is continued."},
    {"Raftd-As-Of", "With a pattern, the value for `as_of` when the read is continued."},
    {"Raftd-Trimmed-Before",
     "The oldest available LSN or position. Present only if the read starts there and earlier records were trimmed. "
     "With a pattern, the LSN before which records are missing."},
    {"Raftd-Alarm", "A limit of the gateway that is nearly or completely used up. May be repeated."},
    {"Raftd-Isolated", "Present while the gateway cannot receive new records from any member."},
    {"Raftd-Advancing", "Present while the leader reports that a slow commit advances."},
    {"Raftd-Registration", "`live`, `pending` or `unsupported`."},
    {"Raftd-Kafka", "The address of the default Kafka listener. Absent without such a listener."},
    {"Raftd-Lsn", "The record's LSN."},
    {"Raftd-Topic-Id", "The ID of the topic to which the records belong. Absent without a topic."},
    {"Raftd-Position", "The record's position in its topic. Absent without a topic."},
    {"Raftd-Has-Metadata", "Present if the record has a key or headers."},
    {"Raftd-Tombstone", "Present if the record is a tombstone."},
    {"Raftd-Term", "The Raft term in which the record was appended."},
    {"Raftd-Timestamp-Ms", "When the record was appended, in Unix milliseconds."},
    {"Raftd-Upto", "The last LSN that the checkpoint covers."},
    {"Raftd-Sha256", "The SHA-256 of the checkpoint's data, in hexadecimal."},
    {"Retry-After", "The number of seconds to wait before repeating the request."},
};

Json type_json(std::string_view type) { return Json::object().add("type", type); }

/// Returns a schema that matches any of `alternatives`.
Json any_of_json(const std::vector<Json>& alternatives) {
    if (alternatives.size() == 1) return alternatives.front();
    Json list = Json::array();
    for (const Json& alternative : alternatives) list.add(alternative);
    return Json::object().add("anyOf", list);
}

Json parameter_schema(ParamType type) {
    if (const auto choices = choices_of(type); !choices.empty())
        return type_json("string").add("enum", Json::string_array(choices));
    if (type == ParamType::lsn || type == ParamType::number) return type_json("integer").add("minimum", 1);
    if (type == ParamType::lsn_or_zero || type == ParamType::number_or_zero)
        return type_json("integer").add("minimum", 0);
    if (type == ParamType::location)
        return any_of_json({parameter_schema(ParamType::number), parameter_schema(ParamType::opaque)});
    if (type == ParamType::topic_part || type == ParamType::bytes) return type_json("string");
    if (type == ParamType::header) return type_json("array").add("items", parameter_schema(ParamType::opaque));
    if (type == ParamType::flag) return type_json("boolean");
    return type_json("string").add("minLength", 1);
}

Json parameter_json(std::string_view name, const char* location, bool is_required, std::string_view description,
                    const Json& schema) {
    return Json::object()
        .add("name", name)
        .add("in", location)
        .add("required", is_required)
        .add("description", description)
        .add("schema", schema);
}

Json parameters_json(const Route& route) {
    Json list = Json::array();
    if (const std::string_view name = placeholder_of(route); !name.empty())
        list.add(parameter_json(name, "path", true, "the last segment of the path", type_json("string")));
    for (const Parameter& parameter : route.parameters)
        list.add(parameter_json(parameter.name, "query", parameter.is_required, parameter.description,
                                parameter_schema(parameter.type)));
    list.add(parameter_json("Raftd-Cluster", "header", false,
                            "the ID of the only cluster that may execute the request, or its first eight digits",
                            type_json("string")));
    if (route.operation == Operation::append)
        list.add(parameter_json("Idempotency-Key", "header", false,
                                "an ID, quoted or not, that makes the request atomic and safe to repeat, like `id`",
                                parameter_schema(ParamType::opaque)));
    if (route.operation == Operation::read_records)
        list.add(parameter_json("Last-Event-ID", "header", false, "resume an event stream after this event",
                                type_json("string")));
    return list;
}

Json security_json(const Route& route) {
    Json list = Json::array();
    if (!route.permission) return list;
    Json permissions = Json::array();
    if (*route.permission != Permission::any) permissions.add(std::string_view(name_of(*route.permission)));
    for (const char* scheme : {"token", "certificate"}) list.add(Json::object().add(scheme, permissions));
    return list;
}

Json headers_json(const std::vector<std::string_view>& names) {
    Json headers = Json::object();
    for (const std::string_view name : names)
        headers.add(name,
                    Json::object().add("description", kHeaderDescriptions.at(name)).add("schema", type_json("string")));
    return headers;
}

std::set<int> error_statuses(const Route& route) {
    const std::vector<int>& specific = operation_schema(route.operation).error_statuses;
    std::set<int> statuses(specific.begin(), specific.end());
    statuses.insert({400, 408, 409, 421, 431});
    if (route.permission) statuses.insert({401, 403, 429, 502, 503});
    if (route.method != "GET") statuses.insert({415, 504});
    return statuses;
}

/// Builds the document, and collects the schemas that the document refers to.
class OpenApiWriter {
public:
    std::string render() {
        std::map<std::string, Json> items;
        for (const Route& route : routes()) {
            const std::string_view name = placeholder_of(route);
            std::string path(route.path.substr(0, route.path.size() - name.size()));
            if (!name.empty()) path += fmt::format("{{{}}}", name);
            std::string method(route.method);
            for (char& letter : method) letter = static_cast<char>(letter - 'A' + 'a');
            items.try_emplace(path, Json::object()).first->second.add(method, operation_json(route));
        }

        Json paths = Json::object();
        for (const auto& [path, item] : items) paths.add(path, item);
        return Json::object()
                   .add("openapi", "3.1.0")
                   .add("info",
                        Json::object().add("title", "raftd").add("version", "1").add("description", kApiDescription))
                   .add("paths", paths)
                   .add("components", components_json())
                   .text() +
               "\n";
    }

private:
    Json operation_json(const Route& route) {
        const OperationSchema& schema = operation_schema(route.operation);
        Json responses = Json::object();
        for (const int status : {200, 201, 204})
            if (std::ranges::count(schema.responses, status, &ResponseSchema::status) != 0)
                responses.add(std::to_string(status), success_json(schema, status));
        for (const int status : error_statuses(route))
            responses.add(std::to_string(status),
                          Json::object().add("$ref", fmt::format("#/components/responses/Error{}", status)));

        Json json = Json::object();
        json.add("operationId", schema.id)
            .add("description", route.description)
            .add("x-curl-arguments", route.example)
            .add("security", security_json(route))
            .add("parameters", parameters_json(route));
        if (has_body(route))
            json.add("requestBody",
                     Json::object()
                         .add("required", true)
                         .add("content", Json::object().add("application/octet-stream", Json::object())));
        return json.add("responses", responses);
    }

    /// Combines all forms of the response that have `status`.
    Json success_json(const OperationSchema& schema, int status) {
        std::string description;
        std::vector<std::string_view> headers{"Raftd-Cluster"};
        Json content = Json::object();
        for (const ResponseSchema& response : schema.responses) {
            if (response.status != status) continue;
            description.append(description.empty() ? "" : " ").append(response.description);
            headers.insert(headers.end(), response.headers.begin(), response.headers.end());
            if (!response.media_type.empty()) content.add(response.media_type, media_json(response));
        }

        return Json::object()
            .add("description", description)
            .add("headers", headers_json(headers))
            .add("content", content);
    }

    Json media_json(const ResponseSchema& response) {
        std::vector<Json> alternatives;
        for (const ObjectSchema* object : response.objects) alternatives.push_back(reference_json(*object, true));
        Json json = Json::object();
        if (response.media_type != "application/json") {
            if (!alternatives.empty()) json.add("x-item-schema", any_of_json(alternatives));
            return json.add("schema", type_json("string")).add("example", response.example);
        }

        if (alternatives.empty()) return json.add("schema", type_json("object"));
        Json examples = Json::object();
        for (const ObjectSchema* object : response.objects) {
            const std::string example =
                response.example.empty() ? render_example(*object) : std::string(response.example);
            examples.add(object->name, Json::object().add_serialized("value", example));
        }
        return json.add("schema", any_of_json(alternatives)).add("examples", examples);
    }

    /// Returns a reference to the schema of `object`, and defines that schema on first use. A top-level document
    /// has the additional field `schema`, and is therefore defined under its own name.
    Json reference_json(const ObjectSchema& object, bool is_document) {
        const std::string name = fmt::format("{}{}", object.name, is_document ? "Document" : "");
        if (!schemas_.contains(name)) {
            Json properties = Json::object(), required = Json::array();
            if (is_document) {
                properties.add("schema",
                               type_json("integer").add("const", 1).add("description", "The format's version."));
                required.add(std::string_view("schema"));
            }

            for (const FieldSchema& field : object.fields) {
                properties.add(field.name, field_json(field).add("description", field.description));
                if (field.is_required()) required.add(field.name);
            }
            schemas_.emplace(name, type_json("object").add("required", required).add("properties", properties));
        }
        return Json::object().add("$ref", "#/components/schemas/" + name);
    }

    Json field_json(const FieldSchema& field) {
        const bool is_nullable = field.is_nullable();
        const auto typed = [&](std::string_view type) {
            return is_nullable ? Json::object().add("type", Json::array().add(type).add(std::string_view("null")))
                               : type_json(type);
        };

        switch (field.type) {
            case FieldType::integer: return typed("integer").add("format", "int64");
            case FieldType::number: return typed("number");
            case FieldType::boolean: return typed("boolean");
            case FieldType::string: return typed("string");
            case FieldType::strings: return typed("array").add("items", type_json("string"));
            case FieldType::string_map: return typed("object").add("additionalProperties", type_json("string"));
            case FieldType::objects: return typed("array").add("items", reference_json(*field.object, false));
            case FieldType::object: break;
        }
        const Json reference = reference_json(*field.object, false);
        return is_nullable ? any_of_json({reference, type_json("null")}) : reference;
    }

    Json components_json() {
        const Json content =
            Json::object().add("application/json", Json::object().add("schema", reference_json(error_schema(), true)));
        Json errors = Json::object(), schemas = Json::object();
        for (const auto& [status, description] : kErrorDescriptions) {
            Json response = Json::object().add("description", description).add("content", content);
            std::vector<std::string_view> headers{"Raftd-Cluster"};
            if (status == 429 || status == 503 || status == 507) headers.emplace_back("Retry-After");
            errors.add(fmt::format("Error{}", status), response.add("headers", headers_json(headers)));
        }

        for (const auto& [name, schema] : schemas_) schemas.add(name, schema);
        const Json schemes =
            Json::object()
                .add("token",
                     type_json("http").add("scheme", "bearer").add("description", "From raftctl token create."))
                .add("certificate", type_json("mutualTLS").add("description", "A client certificate of the cluster."));
        return Json::object().add("securitySchemes", schemes).add("responses", errors).add("schemas", schemas);
    }

    std::map<std::string, Json> schemas_;
};

}  // namespace

const std::string& openapi_document() {
    static const std::string document = OpenApiWriter().render();
    return document;
}

}  // namespace raftd::gateway
