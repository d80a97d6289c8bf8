package release

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Changelog is the changelog, relative to the root of the repository.
const Changelog = "CHANGELOG.md"

// ReadUpgrade returns the section "Upgrading from …" of the newest release in the changelog of the repository at root.
func ReadUpgrade(root string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, Changelog))
	if err != nil {
		return "", fmt.Errorf("release: read the upgrade: %w", err)
	}
	_, newest, _ := strings.Cut(string(text), "\n## ")
	newest, _, _ = strings.Cut(newest, "\n## ")
	_, upgrade, found := strings.Cut(newest, "\n### Upgrading from ")
	if !found {
		return "", fmt.Errorf("release: read %s: the newest release has no section %q: add it", Changelog, "Upgrading from")
	}
	upgrade, _, _ = strings.Cut(upgrade, "\n### ")
	return upgrade, nil
}
