//go:build !unix

package main

import "os/exec"

// On systems without process groups, only the command itself is killed. Its children end with its console.
func useProcessGroup(*exec.Cmd)  {}
func killProcessGroup(*exec.Cmd) {}
