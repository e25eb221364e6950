package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// lockedFile is the part of a file that is locked in the page cache.
type lockedFile struct {
	size     int64
	mappings [][]byte
}

// keepLocked follows the files of a folder as they appear, grow and disappear. It returns only an error.
func keepLocked(folder string) error {
	// By inode, because files are renamed. A mapping keeps its inode from being reused.
	before := map[uint64]*lockedFile{}
	for ; ; time.Sleep(250 * time.Millisecond) {
		now := map[uint64]*lockedFile{}
		err := filepath.WalkDir(folder, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil
			}
			file, err := os.Open(path)
			if err != nil {
				return nil // The server has removed it.
			}
			defer file.Close()
			info := must(file.Stat())
			inode := info.Sys().(*syscall.Stat_t).Ino
			if now[inode] == nil {
				if now[inode] = before[inode]; now[inode] == nil {
					now[inode] = &lockedFile{}
				}
			}
			return now[inode].extend(file, info.Size())
		})
		if err != nil {
			return err
		}
		for inode, file := range before {
			if now[inode] == nil {
				file.release()
			}
		}
		before = now
	}
}

func (l *lockedFile) extend(file *os.File, size int64) error {
	if size < l.size {
		l.release()
	}
	if size == l.size {
		return nil
	}
	start := l.size - l.size%int64(os.Getpagesize())
	mapping := must(syscall.Mmap(int(file.Fd()), start, int(size-start), syscall.PROT_READ, syscall.MAP_SHARED))
	l.size, l.mappings = size, append(l.mappings, mapping)
	// It also fails if the file was truncated meanwhile.
	if err := syscall.Mlock(mapping); err != nil && must(file.Stat()).Size() >= size {
		return fmt.Errorf("cannot lock %s: %w; see ulimit -l", file.Name(), err)
	}
	return nil
}

func (l *lockedFile) release() {
	for _, mapping := range l.mappings {
		syscall.Munmap(mapping)
	}
	*l = lockedFile{}
}
