DROP TABLE IF EXISTS {schema}`{prefix}chunks`;
