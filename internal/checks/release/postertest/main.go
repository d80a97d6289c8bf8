// Command postertest is a node of package postingtest. The test of turns builds it against the latest release.
package main

import "github.com/daybook-go/daybook/internal/checks/release/postingtest"

func main() { postingtest.RunChild() }
