//go:build !unix

package procgroup

import "os/exec"

// Use does nothing on systems without process groups, so only the command itself is killed. Its children end with its
// console.
func Use(*exec.Cmd) {}

// Kill does nothing on such systems.
func Kill(*exec.Cmd) {}
