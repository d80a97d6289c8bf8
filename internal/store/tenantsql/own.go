package tenantsql

import "strings"

const ownMark = " /* daybook */ "

// Own marks a generated statement that selects the rows of its tenant itself, so that it may name the table of a version
// where the application's SQL may not; see [VersionNames].
func Own(sql string) string { return strings.Replace(sql, " ", ownMark, 1) }
