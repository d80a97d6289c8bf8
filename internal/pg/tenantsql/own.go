package tenantsql

import "strings"

// Own marks a generated statement that selects the rows of its tenants itself. The policies that confine sessions and
// handlers then leave it alone, so it can use every index; see the SQL function is_own_statement.
func Own(sql string) string { return strings.Replace(sql, " ", " /* daybook */ ", 1) }
