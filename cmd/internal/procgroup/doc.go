// Package procgroup stops a child process together with its own children, such as the program that `go run` starts.
package procgroup
