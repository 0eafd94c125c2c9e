export interface BrokerOptions {
  /** The `ottla` binary. The default is OTTLA_BIN, then the package's own, then the one on the PATH. */
  binary?: string;
  /** Broker configs, such as `num.partitions`. */
  properties?: Record<string, unknown>;
  /** The startup timeout in milliseconds. The default is 10000. */
  readyMs?: number;
}

export interface Broker {
  /** The value of `bootstrap.servers` for clients. */
  readonly bootstrapServers: string;
  /** The URL of the schema registry, unless the broker has none. */
  readonly schemaRegistryUrl?: string;
  /** Stops the broker and deletes its data. */
  stop(): Promise<void>;
}

/** Starts a broker, and waits until it is ready. */
export function startBroker(options?: BrokerOptions): Promise<Broker>;
