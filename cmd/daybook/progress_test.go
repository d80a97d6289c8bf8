package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/projection/admin"
)

func TestProgressBar(t *testing.T) {
	const line = "[==========          ]  50% rebuilding, 10/s, ETA 5s"
	for columns, want := range map[int]string{0: line + "\n", 80: strings.Repeat("\r"+line+"\x1b[K", 2) + "\n", 4: "\r[==\x1b[K\r[==\x1b[K\n"} {
		var out strings.Builder
		bar := progressBar{out: &out, columns: columns}
		for range 2 {
			bar.Update(admin.Status{State: "rebuilding", Applied: 50, Head: 100, Rate: 10, ETA: 5 * time.Second})
		}
		if bar.Finish(); out.String() != want {
			t.Errorf("%d columns: got %q, want %q", columns, out.String(), want)
		}
	}
}
