package safetext

import (
	"strings"
	"testing"
)

func TestTruncate(t *testing.T) {
	for text, want := range map[string]string{
		"":                         "",
		"12345678":                 "12345678",
		"123456789":                "12345…",
		"1234é6789":                "1234…",
		"a\x00b\xff":               "a\uFFFDb\uFFFD",
		"\x00\x00\x00":             "\uFFFD…",
		strings.Repeat("\xff", 99): "\uFFFD…",
	} {
		if got := Truncate(text, 8); got != want || !Valid(got) {
			t.Errorf("Truncate(%q, 8) = %q, want %q", text, got, want)
		}
		if Valid(text) != (Clean(text) == text) {
			t.Errorf("Valid and Clean disagree about %q", text)
		}
	}
}
