// Package trial has a test for each way not to pass.
package trial

import (
	"log"
	"testing"
)

// TestOnlyAPassCounts runs this, to show that a skipped subtest of a release does not count as a pass.
func TestSkips(t *testing.T) { t.Run("part", func(t *testing.T) { t.Skip() }) }

func TestFails(t *testing.T) {
	t.Error("got apples")
	t.Error("want pears")
}

func TestExits(t *testing.T) { log.Fatal("the end") }
