//go:build !linux

package main

// memoryDir returns "": only Linux has a standard memory-backed directory.
func memoryDir() string { return "" }
