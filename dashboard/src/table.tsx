// A table that is described by its columns.
import type { ReactNode } from "react";

interface Column<Row> {
  title: string;
  /** Classes of its cells: `number`, `data` for text of users, `wide` to hide it on a phone. */
  style?: string;
  cell: (row: Row) => ReactNode;
}

export function Table<Row>({ rows, columns, empty }: { rows: Row[]; columns: Column<Row>[]; empty: string }) {
  if (rows.length === 0) {
    return <p className="quiet">{empty}</p>;
  }
  return (
    <table>
      <thead>
        <tr>
          {columns.map(({ title, style }) => (
            <th key={title} scope="col" className={style}>
              {title}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row, at) => (
          <tr key={at}>
            {columns.map(({ title, style, cell }) => (
              <td key={title} className={style}>
                {cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
