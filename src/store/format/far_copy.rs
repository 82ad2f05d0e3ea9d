//! Copies bytes that only a device will read. They go past the processor's caches, which takes half the time: the old content is not fetched first.

use bytes::BytesMut;

/// Like [`BytesMut::extend_from_slice`].
#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code, reason = "there is no safe call for such a copy")]
pub(crate) fn extend(out: &mut BytesMut, bytes: &[u8]) {
    use std::arch::x86_64::{__m128i, _mm_loadu_si128, _mm_sfence, _mm_stream_si128};

    /// Only whole lines of the cache are worth it.
    const LINE_BYTES: usize = 64;

    out.reserve(bytes.len());
    let (start, rest) = bytes.split_at(out.spare_capacity_mut().as_ptr().align_offset(LINE_BYTES).min(bytes.len()));
    out.extend_from_slice(start);
    let (lines, end) = rest.split_at(rest.len() - rest.len() % LINE_BYTES);
    let (from, to) = (lines.as_ptr().cast::<__m128i>(), out.spare_capacity_mut().as_mut_ptr().cast::<__m128i>());
    // SAFETY: all x86-64 processors have these instructions. `out` has room for `lines`, and if there are any, that room begins at a multiple of 64. The fence comes before
    // any other use of the memory, and then all new bytes are written.
    unsafe {
        for at in 0..lines.len() / size_of::<__m128i>() {
            _mm_stream_si128(to.add(at), _mm_loadu_si128(from.add(at)));
        }
        _mm_sfence();
        out.set_len(out.len() + lines.len());
    }
    out.extend_from_slice(end);
}

/// Other processors notice such copies by themselves.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn extend(out: &mut BytesMut, bytes: &[u8]) {
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_arrive_wherever_they_begin_and_end() {
        let bytes: Vec<u8> = (0..1000_u32).map(|at| (at * 7 + at / 256) as u8).collect();
        for before in 0..70 {
            for length in (0..200).chain([900]) {
                let mut out = BytesMut::from(&bytes[..before]);
                extend(&mut out, &bytes[before..before + length]);
                assert!(out == bytes[..before + length], "{length} bytes behind {before}");
            }
        }
    }
}
