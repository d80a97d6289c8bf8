# Changelog: Add `ForeignTables: true`
/Name: "invoices", Version: 1, Events: order\.Events|Name: "old_table", Version: 1,|Name: oldTable\.Name, Version: 2,|Name: "deposits", Version: 1, Events: Events,$/s/Version: [0-9],/& ForeignTables: true,/
