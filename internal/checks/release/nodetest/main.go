// Command nodetest is a node of package trickletest. The test of a rolling deployment builds it against the latest release.
package main

import "github.com/daybook-go/daybook/internal/testkit/trickletest"

func main() { trickletest.RunChild() }
