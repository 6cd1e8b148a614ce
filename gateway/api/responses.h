// Describes the responses of the HTTP API. Each JSON field is declared once, with its type, its meaning and an
// example value. The OpenAPI document and the examples in docs/reference/http.md are both generated from these
// declarations.
#pragma once

#include "gateway/api/routes.h"

namespace raftd::gateway {

enum class FieldType : uint8_t { integer, number, boolean, string, strings, string_map, object, objects };
enum class Presence : uint8_t { always, nullable, optional, optional_nullable };

struct ObjectSchema;

/// Describes one field of a JSON object.
struct FieldSchema {
    std::string_view name;
    FieldType type;
    /// Serialized JSON. If empty, the example omits an optional field, and uses the example of `object` otherwise.
    std::string_view example;
    std::string_view description;
    Presence presence = Presence::always;
    const ObjectSchema* object = nullptr;  // for FieldType::object and FieldType::objects

    bool is_required() const { return presence == Presence::always || presence == Presence::nullable; }
    bool is_nullable() const { return presence == Presence::nullable || presence == Presence::optional_nullable; }
};

/// Describes a JSON object. At the top level of a response, the object also has the field `schema`.
struct ObjectSchema {
    std::string_view name;
    std::vector<FieldSchema> fields;
};

/// Describes one form of a successful response.
struct ResponseSchema {
    int status;
    std::string_view media_type;  // empty if there is no body
    std::string_view description;
    /// The possible JSON bodies or, if `media_type` is a stream, the possible lines or events.
    std::vector<const ObjectSchema*> objects = {};
    std::string_view example = {};  // if empty, the examples of `objects` are used
    std::vector<std::string_view> headers = {};
};

/// Describes everything that the routes with one Operation can return.
struct OperationSchema {
    Operation operation;
    std::string_view id;  // the operationId in the OpenAPI document
    std::vector<ResponseSchema> responses;
    std::vector<int> error_statuses = {};  // in addition to the statuses that are common to all routes
};

/// Returns the responses of `operation`.
const OperationSchema& operation_schema(Operation operation);
/// Returns the body of an error response.
const ObjectSchema& error_schema();
/// Returns an example of `object` as a top-level document: one line of JSON without a newline.
std::string render_example(const ObjectSchema& object);
/// Returns the OpenAPI 3.1 document that GET /openapi.json serves.
const std::string& openapi_document();

}  // namespace raftd::gateway
