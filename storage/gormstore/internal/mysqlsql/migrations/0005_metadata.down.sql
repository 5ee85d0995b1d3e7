DROP TABLE IF EXISTS {schema}`{prefix}bus_metadata`;
