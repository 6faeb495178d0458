//! Tests of a slot's directory on the file system of the package.

use super::open_files::FILES_MAX;
use super::*;

fn dir() -> (tempfile::TempDir, FileDir) {
    let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let dir = FileDir::new(temp.path().to_path_buf(), 4096, false, Default::default());
    (temp, dir)
}

#[test]
fn bytes_are_read_as_written_at_any_offset() {
    let (_temp, dir) = dir();
    let bytes: Vec<u8> = (0..3 << 20).map(|i| (i / 7) as u8).collect();
    dir.write_at(FileName::Segment(1), 4096, &bytes).unwrap();
    for (at, len) in [(4096, 10), (5000, 1 << 20), (4096, bytes.len()), (100_000, 2 << 20)] {
        assert!(dir.read(FileName::Segment(1), at as u64, len).unwrap() == bytes[at - 4096..at - 4096 + len]);
    }
    assert_eq!(dir.read(FileName::Segment(1), 4096 + bytes.len() as u64 - 30, 100).unwrap().len(), 30);
    assert_eq!(dir.list().unwrap(), vec![FileName::Segment(1)]);
}

#[test]
fn write_many_writes_each_range_and_a_hole_reads_as_zeros() {
    let (_temp, dir) = dir();
    let name = FileName::Segment(3);
    dir.allocate(name, 0, 8 << 20).unwrap();
    if cfg!(quorate_posix) {
        // Nothing is allocated ahead there.
        dir.write_at(name, (8 << 20) - 4096, &[0; 4096]).unwrap();
    }
    let owned: Bytes = {
        let bytes: Vec<u8> = (0..1 << 20).map(|i| (i / 5) as u8).collect();
        dir.write_at(name, 2 << 20, &bytes).unwrap();
        dir.read_owned(name, 2 << 20, 1 << 20).unwrap()
    };
    // Bytes that are not aligned in memory, and longer than one call writes.
    let unaligned = [&owned[8..4104], &owned[..], &owned[..]].concat();
    let (half, rest) = owned.split_at(1 << 19);
    dir.write_many(name, &[(3 << 20, half), ((3 << 20) + (1 << 19), rest), (4 << 20, &owned)]).unwrap();
    assert!(dir.read(name, 3 << 20, 2 << 20).unwrap() == [&owned[..], &owned[..]].concat());
    dir.punch(name, 3 << 20, 2 << 20).unwrap();
    dir.write_many(name, &[(0, &owned), (5 << 20, &unaligned[..(2 << 20) - 4096])]).unwrap();
    assert!(dir.read(name, 0, 1 << 20).unwrap() == owned);
    assert!(dir.read(name, 5 << 20, (2 << 20) - 4096).unwrap() == unaligned[..(2 << 20) - 4096]);
    let scanned = |at: u64, len: usize| {
        let mut all = Vec::new();
        dir.scan(name, at, len, &mut |bytes| all = bytes.to_vec()).unwrap();
        all
    };
    assert!(scanned(2 << 20, 1 << 20) == owned && scanned((2 << 20) + 10, 100) == owned[10..110]);
    assert!(scanned(3 << 20, 1 << 20).iter().all(|b| *b == 0));
    assert_eq!((scanned(1 << 20, (1 << 20) + 4096).len(), scanned(9 << 20, 4096).len()), ((1 << 20) + 4096, 0));
    assert_eq!(dir.read_owned(name, (8 << 20) - 4096, 8192).unwrap().len(), 4096);
    // Several frames in one call, with the file's end among them.
    dir.write_at(name, 8 << 20, &owned[..4096]).unwrap();
    let frames = dir.read_frames(name, 5 << 20, 5).unwrap();
    assert_eq!(frames.iter().map(Bytes::len).collect::<Vec<_>>(), [1 << 20, 1 << 20, 1 << 20, 4096, 0]);
    assert!(frames[0] == unaligned[..1 << 20] && frames[3] == owned[..4096]);
    assert!(dir.read_frames(FileName::Segment(4), 0, 2).is_err());
}

#[test]
fn without_direct_io_a_reopened_file_is_read_from_the_disk() {
    let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let dir = FileDir::new(temp.path().to_path_buf(), 4096, true, Default::default());
    let name = FileName::Segment(0);
    dir.write_at(name, 0, &[7; 64 << 10]).unwrap();
    // A read cannot tell: even one that may not wait fills the cache, and a fast disk answers before it returns.
    #[allow(unsafe_code, reason = "the standard library cannot ask the page cache")]
    let is_cached = || {
        let (fd, mut is_there) = (dir.open(name, false).unwrap(), 0);
        let map = memmap2::MmapOptions::new().len(1).map_raw_read_only(&*fd).unwrap();
        // SAFETY: the mapping has one page, and the answer has one byte for it.
        assert_eq!(unsafe { libc::mincore(map.as_mut_ptr().cast(), 1, &mut is_there) }, 0);
        is_there & 1 == 1
    };
    assert!(is_cached(), "data that was just written is in the page cache");
    // The kernel keeps a page that it is using just then.
    let is_dropped = || {
        dir.read_anew();
        !is_cached()
    };
    crate::waits::until_or(is_dropped, || "reopening the file drops its data from the page cache");
    assert_eq!(dir.read(name, 0, 4096).unwrap(), [7; 4096]);
}

#[test]
fn open_descriptors_are_bounded_whatever_the_number_of_files() {
    const PGS: u64 = 6554;
    let (temp, dir) = dir();
    let open = || {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().map(|fd| std::fs::read_link(fd.unwrap().path()));
        links.flatten().filter(|to| to.starts_with(temp.path())).count()
    };
    let mut peak = 0;
    for pg in 0..PGS {
        std::fs::write(temp.path().join(FileName::Segment(pg).to_string()), (pg + 1).to_le_bytes()).unwrap();
    }
    // A descriptor that is in use stays open while others are closed, and each file is opened again when it is
    // needed.
    let held = dir.open(FileName::Segment(0), false).unwrap();
    for i in 0..2 * PGS {
        let pg = i * 4099 % PGS;
        assert_eq!(dir.read(FileName::Segment(pg), 0, 8).unwrap(), (pg + 1).to_le_bytes());
        if i % 64 == 0 {
            peak = peak.max(open());
        }
    }
    // Two more than the limit: the one in use, and the directory.
    assert!(peak > FILES_MAX / 2 && peak <= FILES_MAX + 2, "{peak} descriptors");
    assert_eq!(rustix::fs::fstat(&held).unwrap().st_size, 8);
}

#[test]
fn a_claim_is_created_exclusively() {
    let (_temp, dir) = dir();
    dir.create_new(FileName::Claim(4)).unwrap();
    assert_eq!(dir.create_new(FileName::Claim(4)).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(dir.read(FileName::Claim(5), 0, 10).unwrap_err().kind(), io::ErrorKind::NotFound);
    dir.remove(FileName::Claim(4)).unwrap();
    dir.remove(FileName::Claim(4)).unwrap();
}

#[test]
fn allocating_too_much_of_the_free_space_is_refused_and_takes_nothing() {
    let (temp, dir) = dir();
    let e = dir.allocate(FileName::Segment(0), 0, 1 << 60).unwrap_err();
    assert_eq!(e.kind(), io::ErrorKind::StorageFull);
    assert_eq!(temp.path().join("seg-00000000").metadata().unwrap().len(), 0);
    dir.allocate(FileName::Segment(0), 0, ALLOCATION_STEP_MIN).unwrap();
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fallocate")]
fn allocated_space_reads_as_zeros() {
    let (_temp, dir) = dir();
    dir.allocate(FileName::Segment(0), 1 << 20, 1 << 20).unwrap();
    assert_eq!(dir.read(FileName::Segment(0), (2 << 20) - 4096, 8192).unwrap(), [0; 4096]);
    dir.flush(FileName::Segment(0)).unwrap();
}
