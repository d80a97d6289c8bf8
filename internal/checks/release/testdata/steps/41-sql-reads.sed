# Changelog: Add `SQLReads: commandhttp.NoSQL`
s/^(\t*).*commandhttp\.(Read\[[^{]*\]|Routes)\{$/&\n\1\tSQLReads: commandhttp.NoSQL,/
t
s/commandhttp\.(Read\[[^{]*\]|Routes)\{/&SQLReads: commandhttp.NoSQL, /
