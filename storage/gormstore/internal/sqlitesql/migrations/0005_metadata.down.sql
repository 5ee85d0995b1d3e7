DROP TABLE "{prefix}bus_metadata";
