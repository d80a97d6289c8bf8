# Changelog: Add `SQLReads: commandhttp.NoSQL`
s/commandhttp\.(Read\[[^{]*\]|Routes)\{/&SQLReads: commandhttp.NoSQL, /
