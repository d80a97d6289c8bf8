package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The guide to logical replication lists the tables and identity columns to move. An operator who follows it would lose
// the data of any table that it omits.
func TestReplicationGuideListsEveryTable(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../docs/operations/postgresql.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, found := strings.Cut(string(text), "## By logical replication")
	section, _, _ = strings.Cut(section, "\n## ")
	if !found {
		t.Fatal("docs/operations/postgresql.md has no section on logical replication")
	}
	files, err := filepath.Glob("../../../eventstore/postgres/migrations/*.sql")
	if err != nil || len(files) < 8 {
		t.Fatalf("%d migrations: %v", len(files), err)
	}
	table := regexp.MustCompile(`CREATE TABLE \{schema\}\.([a-z_]*[a-z])\b`)
	identityColumn := regexp.MustCompile(`(?m)^\s+([a-z_]+) +bigint GENERATED ALWAYS AS IDENTITY`)
	wantMentioned := func(name string) {
		if !strings.Contains(section, "`"+name+"`") && !strings.Contains(section, "'"+name+"'") {
			t.Errorf("docs/operations/postgresql.md does not mention %s in its section on logical replication", name)
		}
	}
	tables := 0
	for _, file := range files {
		sql, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range table.FindAllStringSubmatch(string(sql), -1) {
			tables++
			wantMentioned(m[1])
		}
		for _, m := range identityColumn.FindAllStringSubmatch(string(sql), -1) {
			wantMentioned(m[1])
		}
	}
	if tables < 30 {
		t.Errorf("found %d tables, want at least 30", tables)
	}
}
