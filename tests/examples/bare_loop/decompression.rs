//! Decompresses blocks of real batches with the fastest libraries. Those in C are the system's, and are loaded on demand, so that
//! the workspace builds without them.

use std::ffi::{CStr, c_char, c_void};
use std::io;
use std::path::Path;

// Kafka's ids of the codecs.
const GZIP: usize = 1;
const SNAPPY: usize = 2;
const LZ4: usize = 3;
const ZSTD: usize = 4;
const OUTPUT_BYTES: usize = 1 << 20;
const RTLD_NOW: i32 = 2;

unsafe extern "C" {
    fn dlopen(file: *const c_char, mode: i32) -> *mut c_void;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
}

type NewContext = unsafe extern "C" fn() -> *mut c_void;
type Gzip = unsafe extern "C" fn(*mut c_void, *const u8, usize, *mut u8, usize, *mut usize) -> i32;
type Lz4 = unsafe extern "C" fn(*const u8, *mut u8, i32, i32) -> i32;
type Zstd = unsafe extern "C" fn(*mut c_void, *mut u8, usize, *const u8, usize) -> usize;
/// Decompresses a block, and returns whether it was valid.
type Decoder = Box<dyn Fn(&[u8], &mut [u8]) -> bool>;

/// `F` must be the type of a pointer to the function.
unsafe fn load<F>(file: &CStr, name: &CStr) -> io::Result<F> {
    // SAFETY: both names end with a zero, and the library is never closed.
    unsafe {
        let library = dlopen(file.as_ptr(), RTLD_NOW);
        let function = if library.is_null() { library } else { dlsym(library, name.as_ptr()) };
        if function.is_null() {
            return Err(io::Error::other(format!("install the library {}", file.to_string_lossy())));
        }
        Ok(std::mem::transmute_copy(&function))
    }
}

fn decoder(codec: usize) -> io::Result<Decoder> {
    // SAFETY: the types are those in the libraries' headers, and each pointer comes with the length of its slice.
    unsafe {
        Ok(match codec {
            GZIP => {
                let context = load::<NewContext>(c"libdeflate.so.0", c"libdeflate_alloc_decompressor")?();
                let decode: Gzip = load(c"libdeflate.so.0", c"libdeflate_gzip_decompress")?;
                Box::new(move |block, output| {
                    decode(context, block.as_ptr(), block.len(), output.as_mut_ptr(), output.len(), &mut 0)
                        == 0
                })
            }
            SNAPPY => Box::new(|block, output| snap::raw::Decoder::new().decompress(block, output).is_ok()),
            LZ4 => {
                let decode: Lz4 = load(c"liblz4.so.1", c"LZ4_decompress_safe")?;
                Box::new(move |block, output| {
                    decode(block.as_ptr(), output.as_mut_ptr(), block.len() as i32, output.len() as i32) > 0
                })
            }
            ZSTD => {
                let context = load::<NewContext>(c"libzstd.so.1", c"ZSTD_createDCtx")?();
                let decode: Zstd = load(c"libzstd.so.1", c"ZSTD_decompressDCtx")?;
                Box::new(move |block, output| {
                    decode(context, output.as_mut_ptr(), output.len(), block.as_ptr(), block.len())
                        <= output.len()
                })
            }
            _ => return Err(io::Error::other("unknown codec")),
        })
    }
}

/// Blocks that are decompressed in turn. The processor would learn the branches of a single one.
pub(crate) struct Samples {
    decoder: Decoder,
    blocks: Vec<Vec<u8>>,
    next: usize,
    due_bytes: usize,
    output: Vec<u8>,
}

impl Samples {
    /// Each file in `directory` is a block.
    pub(crate) fn read(codec: usize, directory: &Path) -> io::Result<Self> {
        let blocks =
            directory.read_dir()?.map(|file| std::fs::read(file?.path())).collect::<io::Result<_>>()?;
        Ok(Self { decoder: decoder(codec)?, blocks, next: 0, due_bytes: 0, output: vec![1; OUTPUT_BYTES] })
    }

    /// Decompresses this many compressed bytes. A part of a block is left for the next call.
    pub(crate) fn decompress(&mut self, bytes: usize) -> io::Result<()> {
        self.due_bytes += bytes;
        while let Some(left_bytes) = self.due_bytes.checked_sub(self.blocks[self.next].len()) {
            if !(self.decoder)(&self.blocks[self.next], &mut self.output) {
                return Err(io::Error::other("a block cannot be decompressed"));
            }
            self.due_bytes = left_bytes;
            self.next = (self.next + 1) % self.blocks.len();
        }
        Ok(())
    }
}
