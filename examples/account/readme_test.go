package main

import (
	"os"
	"strings"
	"testing"
)

func TestREADMEShowsOutput(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(readme), wantOutput) {
		t.Errorf("README.md does not show the output of its program:\n%s", wantOutput)
	}
}
