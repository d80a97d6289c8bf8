package main

import (
	"os"
	"syscall"
)

// memoryDir returns a memory-backed directory for the test server, or "" for the default one. Tests create about a thousand
// databases, and on a disk copying them takes longer than the tests. An explicit TMPDIR takes precedence.
func memoryDir() string {
	const dir, needed = "/dev/shm", 3 << 30 // the server's WAL may reach 2 GiB
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < needed {
		return ""
	}
	return dir
}
