"""Writes columns.parquet with pyarrow: the columns t and l among columns of types that are not text."""

import datetime
import decimal
import pathlib

import pyarrow as pa
import pyarrow.parquet as pq

table = pa.table({
    "price": pa.array([decimal.Decimal("1.50"), None], pa.decimal128(9, 2)),
    "t": pa.array(["a", "b"]).dictionary_encode(),
    "image": [{"bytes": b"\xff\xd8", "path": None}, None],
    "l": [["x", "y"], []],
    "at": [datetime.datetime(2020, 1, 2), None],
    "span": pa.array([datetime.timedelta(1), None]),
    "half": pa.array([b"\xff\xfe", None], pa.binary(2)),
    "nothing": pa.nulls(2),
    "counts": pa.array([[(1, 2)], []], pa.map_(pa.int32(), pa.int32())),
    "meta": [{"stars": decimal.Decimal("4.5"), "tags": ["p", "q"]}, {"stars": decimal.Decimal("3.0"), "tags": ["r"]}],
})
pq.write_table(table, pathlib.Path(__file__).with_name("columns.parquet"), store_schema=False,
               use_deprecated_int96_timestamps=True, write_statistics=False)
