package safetext

import "testing"

func TestPrintableJoinsLines(t *testing.T) {
	for text, want := range map[string]string{
		"a\nb\r\nc\rd\te":        "a b c d e",
		"a\u2028b\u0085c\u00a0d": "a b c d",
		"a\x1b\b\u202e\xffb":     "a\uFFFD\uFFFD\uFFFD\uFFFDb",
		"two  spaces":            "two  spaces",
	} {
		if got := Printable(text); got != want {
			t.Errorf("Printable(%q) = %q, want %q", text, got, want)
		}
	}
}
