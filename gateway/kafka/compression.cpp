#include "gateway/kafka/compression.h"

#include <isa-l/igzip_lib.h>
#include <lz4frame.h>
#include <snappy.h>
#include <zlib.h>
#include <zstd.h>
#include <zstd_errors.h>

#include <memory>

namespace raftd::gateway::kafka {
namespace {

/// The header of snappy-java's framing: a magic number, the version, and the oldest compatible version.
constexpr std::string_view kSnappyHeader{"\x82SNAPPY\0\0\0\0\1\0\0\0\1", 16}, kSnappyMagic = kSnappyHeader.substr(0, 8);

/// Uses ISA-L, which is several times as fast as zlib's fastest level.
std::string compress_gzip(std::string_view input) {
    // Incompressible input is stored, which adds 5 bytes for each 64 KiB, and gzip's header and trailer.
    std::string output(input.size() + input.size() / 1024 + 1024, '\0');

    const auto tables = std::make_unique_for_overwrite<uint8_t[]>(ISAL_DEF_LVL1_DEFAULT);
    const auto stream = std::make_unique_for_overwrite<isal_zstream>();
    isal_deflate_stateless_init(stream.get());
    stream->level = 1;
    stream->level_buf = tables.get();
    stream->level_buf_size = ISAL_DEF_LVL1_DEFAULT;
    stream->gzip_flag = IGZIP_GZIP;
    stream->end_of_stream = 1;

    stream->next_in = reinterpret_cast<uint8_t*>(const_cast<char*>(input.data()));
    stream->avail_in = static_cast<uint32_t>(input.size());
    stream->next_out = reinterpret_cast<uint8_t*>(output.data());
    stream->avail_out = static_cast<uint32_t>(output.size());

    const int status = isal_deflate_stateless(stream.get());
    CHECK_EQ(status, COMP_OK);
    output.resize(stream->total_out);
    return output;
}

std::string compress_snappy(std::string_view input) {
    constexpr size_t kBlockBytes = 32u << 10;  // as in snappy-java
    std::string output(kSnappyHeader);
    Bytes block;
    for (size_t start = 0; start < input.size(); start += kBlockBytes) {
        const std::string_view part = input.substr(start, kBlockBytes);
        snappy::Compress(part.data(), part.size(), &block.data);
        Codec::encoder(output)(block);
    }
    return output;
}

std::string compress_lz4(std::string_view input) {
    LZ4F_preferences_t preferences{};
    preferences.frameInfo.blockMode = LZ4F_blockIndependent;  // the Java client refuses linked blocks
    std::string output(LZ4F_compressFrameBound(input.size(), &preferences), '\0');
    const size_t size = LZ4F_compressFrame(output.data(), output.size(), input.data(), input.size(), &preferences);
    CHECK(!LZ4F_isError(size));
    output.resize(size);
    return output;
}

std::string compress_zstd(std::string_view input) {
    constexpr int kLevel = 1;
    std::string output(ZSTD_compressBound(input.size()), '\0');
    const size_t size = ZSTD_compress(output.data(), output.size(), input.data(), input.size(), kLevel);
    CHECK(!ZSTD_isError(size));
    output.resize(size);
    return output;
}

/// Returns the most gzip or zstd blocks that may produce `output_bytes`. A block of a few bytes can make the decoder
/// build its tables, which takes microseconds. Real encoders put kilobytes in each block.
size_t blocks_max(size_t output_bytes) { return 1024 + output_bytes / 256; }

/// Returns the number of blocks in the zstd frames (RFC 8878, section 3.1), or std::nullopt for another format.
std::optional<size_t> count_zstd_blocks(std::string_view input) {
    const auto take = [&input](size_t bytes) {
        size_t value = 0;
        for (size_t i = std::min({bytes, input.size(), size_t{4}}); i-- > 0;)
            value = value << 8 | static_cast<uint8_t>(input[i]);
        input.remove_prefix(std::min(bytes, input.size()));
        return value;
    };

    constexpr size_t kDictionaryIdBytes[] = {0, 1, 2, 4}, kContentSizeBytes[] = {0, 2, 4, 8}, kRunLengthBlock = 1;
    size_t blocks = 0;
    while (!input.empty()) {
        const size_t magic = take(4);
        if ((magic & ZSTD_MAGIC_SKIPPABLE_MASK) == ZSTD_MAGIC_SKIPPABLE_START) {
            take(take(4));
            continue;
        }
        if (magic != ZSTD_MAGICNUMBER) return std::nullopt;

        const size_t flags = take(1), size_bytes = kContentSizeBytes[flags >> 6];
        const bool has_window_byte = (flags & 0x20) == 0;
        take(kDictionaryIdBytes[flags & 3] + (has_window_byte ? 1 + size_bytes : std::max<size_t>(size_bytes, 1)));

        for (bool is_last = false; !is_last && !input.empty(); ++blocks) {
            const size_t header = take(3);
            is_last = (header & 1) != 0;
            take((header >> 1 & 3) == kRunLengthBlock ? 1 : header >> 3);
        }
        if ((flags & 4) != 0) take(4);  // the checksum
    }
    return blocks;
}

// Each function below fills the front of `space` and removes the filled part from `space`.

ErrorCode decompress_gzip(std::string_view input, std::span<char>& space) {
    constexpr int kGzipWindowBits = 16 + MAX_WBITS;
    z_stream stream{};
    if (inflateInit2(&stream, kGzipWindowBits) != Z_OK) return ErrorCode::corrupt_message;

    stream.next_in = reinterpret_cast<Bytef*>(const_cast<char*>(input.data()));
    stream.avail_in = static_cast<uInt>(input.size());
    stream.next_out = reinterpret_cast<Bytef*>(space.data());
    stream.avail_out = static_cast<uInt>(space.size());

    int status = Z_OK;
    size_t steps = blocks_max(space.size());
    for (; status == Z_OK && steps > 0; --steps) {
        status = inflate(&stream, Z_BLOCK);
        if (status == Z_STREAM_END && stream.avail_in != 0) status = inflateReset(&stream);  // the next member
    }

    space = space.last(stream.avail_out);
    inflateEnd(&stream);
    if (status == Z_STREAM_END) return ErrorCode::none;
    return space.empty() || steps == 0 ? ErrorCode::message_too_large : ErrorCode::corrupt_message;
}

ErrorCode decompress_snappy_block(std::string_view input, std::span<char>& space) {
    size_t size = 0;
    if (!snappy::GetUncompressedLength(input.data(), input.size(), &size)) return ErrorCode::corrupt_message;
    if (size > space.size()) return ErrorCode::message_too_large;
    if (!snappy::RawUncompress(input.data(), input.size(), space.data())) return ErrorCode::corrupt_message;
    space = space.subspan(size);
    return ErrorCode::none;
}

/// Accepts a single block, or the framing of snappy-java: a header followed by blocks with lengths.
ErrorCode decompress_snappy(std::string_view input, std::span<char>& space) {
    const bool has_header = input.starts_with(kSnappyMagic) && input.size() >= kSnappyHeader.size();
    if (!has_header) return decompress_snappy_block(input, space);

    ErrorCode result = ErrorCode::none;
    for (Codec blocks = Codec::decoder(input.substr(kSnappyHeader.size()));
         result == ErrorCode::none && !blocks.remaining().empty();) {
        BytesView block;
        blocks(block);
        result = blocks.is_valid() ? decompress_snappy_block(block.data, space) : ErrorCode::corrupt_message;
    }
    return result;
}

ErrorCode decompress_lz4(std::string_view input, std::span<char>& space) {
    LZ4F_dctx* context = nullptr;
    if (LZ4F_isError(LZ4F_createDecompressionContext(&context, LZ4F_VERSION))) return ErrorCode::corrupt_message;

    size_t status = 0;  // 0 at the end of a frame
    for (size_t consumed = 1; consumed != 0 && !input.empty();) {
        size_t produced = space.size();
        consumed = input.size();
        status = LZ4F_decompress(context, space.data(), &produced, input.data(), &consumed, nullptr);
        if (LZ4F_isError(status)) break;
        input.remove_prefix(consumed);
        space = space.subspan(produced);
    }

    LZ4F_freeDecompressionContext(context);
    if (status == 0 && input.empty()) return ErrorCode::none;
    return space.empty() ? ErrorCode::message_too_large : ErrorCode::corrupt_message;
}

ErrorCode decompress_zstd(std::string_view input, std::span<char>& space) {
    const std::optional<size_t> blocks = count_zstd_blocks(input);
    if (!blocks) return ErrorCode::corrupt_message;
    if (*blocks > blocks_max(space.size())) return ErrorCode::message_too_large;

    const size_t size = ZSTD_decompress(space.data(), space.size(), input.data(), input.size());
    if (ZSTD_getErrorCode(size) == ZSTD_error_dstSize_tooSmall) return ErrorCode::message_too_large;
    if (ZSTD_isError(size)) return ErrorCode::corrupt_message;
    space = space.subspan(size);
    return ErrorCode::none;
}

}  // namespace

std::string compress(Compression compression, std::string_view input) {
    switch (compression) {
        case Compression::gzip: return compress_gzip(input);
        case Compression::snappy: return compress_snappy(input);
        case Compression::lz4: return compress_lz4(input);
        default: CHECK(compression == Compression::zstd); return compress_zstd(input);
    }
}

ErrorCode decompress(Compression compression, std::string_view input, std::span<char>& output) {
    // No codec expands its data by a quarter. Snappy comes closest, with a sixth.
    if (input.size() > output.size() + output.size() / 4 + 1024) return ErrorCode::message_too_large;

    std::span<char> space = output;
    ErrorCode result = ErrorCode::unsupported_compression_type;
    switch (compression) {
        case Compression::gzip: result = decompress_gzip(input, space); break;
        case Compression::snappy: result = decompress_snappy(input, space); break;
        case Compression::lz4: result = decompress_lz4(input, space); break;
        case Compression::zstd: result = decompress_zstd(input, space); break;
        default: break;
    }

    output = output.first(output.size() - space.size());
    return result;
}

}  // namespace raftd::gateway::kafka
