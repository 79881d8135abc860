// The built files are committed, so that building kvorum needs no npm; CI builds them again and compares. So
// names are fixed, and the same sources give the same bytes.
import { defineConfig } from "vitest/config";

export default defineConfig({
  build: {
    target: "es2022",
    // Every file is asked for by name by the server, which has no list of others.
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: false,
    // One script has all pages. A page that came later would never load if the node was down at that moment.
    chunkSizeWarningLimit: 1000,
    license: { fileName: "licences.md" },
    rolldownOptions: {
      output: {
        entryFileNames: "dashboard.js",
        assetFileNames: "dashboard[extname]",
      },
    },
  },
  // `npm run dev` shows a cluster that `kvorum up` has started.
  server: { proxy: { "^/(api/|published.json)": "http://127.0.0.1:7201" } },
  test: { include: ["tests/**/*.test.ts", "tests/**/*.test.tsx"] },
});
