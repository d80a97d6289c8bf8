package wire

import "testing"

func TestZeroEscape(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]bool{`"\u0000"`: true, `"\\u0000"`: false, `"\\\u0000"`: true, `"\u0001"`: false, `"\\`: false, `\u000`: false} {
		if got := hasZeroEscape([]byte(in)); got != want {
			t.Errorf("hasZeroEscape(%s) = %v, want %v", in, got, want)
		}
	}
}
