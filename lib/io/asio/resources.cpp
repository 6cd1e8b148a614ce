#include "io/asio/resources.h"

#include <unistd.h>

#include <boost/system/system_error.hpp>
#include <csignal>
#include <exception>
#include <new>
#include <system_error>

#include "base/os_error.h"

namespace raftd::io::asio {
namespace {

int (*report_resource_error)(const Error&) = nullptr;
std::terminate_handler default_terminate = nullptr;

std::optional<Error> to_resource_error(int error_number, const std::string& cause) {
    for (const int refusal : {EAGAIN, ENOMEM, EMFILE, ENFILE}) {
        if (error_number != refusal) continue;
        Error result = error(Errc::failed, "out of system resources: " + cause, std::string(errno_remedy(refusal)));
        result.error_number = refusal;
        return result;
    }
    return std::nullopt;
}

void on_terminate() {
    if (const std::optional<Error> refused = current_resource_error()) ::_exit(report_resource_error(*refused));
    default_terminate();
}

}  // namespace

std::optional<Error> current_resource_error() {
    if (!std::current_exception()) return std::nullopt;
    try {
        throw;
    } catch (const std::system_error& failure) {
        return to_resource_error(failure.code().value(), failure.what());
    } catch (const boost::system::system_error& failure) {
        return to_resource_error(failure.code().value(), failure.code().message());
    } catch (const std::bad_alloc&) {
        return to_resource_error(ENOMEM, std::strerror(ENOMEM));
    } catch (...) {
        return std::nullopt;
    }
}

void handle_resource_limits(int (*report)(const Error&)) {
    std::signal(SIGXFSZ, SIG_IGN);
    report_resource_error = report;
    default_terminate = std::set_terminate(on_terminate);
}

}  // namespace raftd::io::asio
