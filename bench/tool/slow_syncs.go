package main

import (
	"math"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// slowDisk delays the syncs of any program alike. A preloaded library would not reach etcd, which uses no C library.
type slowDisk struct {
	fuse.RawFileSystem
	delay time.Duration
}

func (disk slowDisk) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	defer disk.wait()
	return disk.RawFileSystem.Fsync(cancel, in)
}

func (disk slowDisk) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	defer disk.wait()
	return disk.RawFileSystem.FsyncDir(cancel, in)
}

// wait does not use time.Sleep, which can take a millisecond longer.
func (disk slowDisk) wait() {
	left := syscall.NsecToTimespec(disk.delay.Nanoseconds())
	for syscall.Nanosleep(&left, &left) == syscall.EINTR {
	}
}

// withSlowSyncs covers the folder with a slow disk, and runs the command until one of the two processes ends.
// From Linux 6.9 on, reads and writes bypass this process. Start it in its own mount namespace, so that no mount stays.
func withSlowSyncs(folder string, delay time.Duration, command []string) error {
	files := folder + ".files"
	if err := os.Rename(folder, files); err != nil {
		return err
	}
	if err := os.Mkdir(folder, 0o700); err != nil {
		return err
	}
	cached := time.Hour
	options := fs.Options{EntryTimeout: &cached, AttrTimeout: &cached}
	// Otherwise each write would ask for an extended attribute.
	options.MountOptions = fuse.MountOptions{DirectMountStrict: true, DisableXAttrs: true}
	disk := slowDisk{fs.NewNodeFS(must(fs.NewLoopbackRoot(files)), &options), delay}
	server := must(fuse.NewServer(disk, folder, &options.MountOptions))
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		return err
	}
	// A child that inherited /dev/fuse would keep the mount alive without this process, and hang in it.
	if err := unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		return err
	}
	// The signal comes when the thread ends that has started the child.
	runtime.LockOSThread()
	child := exec.Command(command[0], command[1:]...)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return child.Run()
}
